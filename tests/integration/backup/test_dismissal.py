"""A dismissed restore doesn't hide the next one that fails."""

import json

import pytest

from integration.backup.scenes import await_status
from integration.engine.scenes import refuse

pytestmark = pytest.mark.timeout(600)


def test_a_dismissed_restore_is_a_problem_when_it_fails_again(engine):
    engine.start_idle("web", "--network=none")
    engine.start_idle("side", "--network=container:web")
    engine.docker("kill", "web")
    engine.sampan("backup")
    engine.docker("rm", "-f", "side")

    for _ in range(2):
        refuse(engine.sampan, "restore")
        await_status(engine, "it didn't start side;")
        engine.sampan("alerts", "dismiss", "the restore")
    engine.stop()
    state = engine.home / "data/backup/state.json"
    state.write_text(json.dumps(json.loads(state.read_text()) | {"running": "restore"}))
    engine.start()  # as after a kill during a third restore
    await_status(engine, "it didn't start side;")
    engine.docker("rm", "side")
    await_status(engine, "has nothing left to start")

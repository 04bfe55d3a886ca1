"""A dismissed restore doesn't hide the next one that fails."""

import json

import pytest

from integration.engine.scenes import refuse

pytestmark = pytest.mark.timeout(600)


def test_a_dismissed_restore_is_a_problem_when_it_fails_again(engine):
    engine.start_idle("web", "--network=none")
    engine.start_idle("side", "--network=container:web")
    engine.docker("kill", "web")
    engine.sampan("backup")
    engine.docker("rm", "-f", "side")

    def is_reported():
        return "it didn't start side;" in engine.sampan("status", check=False).stdout

    for _ in range(2):
        refuse(engine.sampan, "restore")
        assert is_reported()
        engine.sampan("alerts", "dismiss", "the restore")
    engine.stop()
    state = engine.home / "data/backup/state.json"
    state.write_text(json.dumps(json.loads(state.read_text()) | {"running": "restore"}))
    engine.start()  # as after a kill during a third restore
    assert is_reported()
    engine.docker("rm", "side")
    assert "has nothing left to start" in engine.sampan("status", check=False).stdout

"""A dismissed restore doesn't hide the next one that fails."""

import pytest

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
        assert "it didn't start side;" in engine.sampan("status", check=False).stdout
        engine.sampan("alerts", "dismiss", "the restore")

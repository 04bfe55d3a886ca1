import pytest

from sampan.engine.containers.record import Health, RunState
from sampan.engine.containers.views.parts import format_command, format_status
from sampan.lib.units import NANOS

NOW = 1_000_000 * NANOS
STARTED = NOW - 180 * NANOS
FINISHED = NOW - 7200 * NANOS


@pytest.mark.parametrize(
    ("state", "text"),
    [
        (RunState(), "Created"),
        (RunState(pid=1, started_ns=STARTED), "Up 3 minutes"),
        (RunState(pid=1, started_ns=STARTED, paused=True), "Up 3 minutes (Paused)"),
        (RunState(pid=1, started_ns=STARTED, health=Health("healthy")), "Up 3 minutes (healthy)"),
        (RunState(pid=1, started_ns=STARTED, health=Health()), "Up 3 minutes (health: starting)"),
        (RunState(started_ns=STARTED, finished_ns=FINISHED, exit_code=3), "Exited (3) 2 hours ago"),
        (
            RunState(started_ns=STARTED, finished_ns=FINISHED, restarting=True, exit_code=1),
            "Restarting (1) 2 hours ago",
        ),
        (RunState(dead=True), "Dead"),
        (RunState(removing=True), "Removal In Progress"),
    ],
)
def test_status_texts_match_docker(state, text):
    assert format_status(state, NOW) == text


def test_only_arguments_with_blanks_are_quoted():
    assert format_command(("sh", "-c", "exit 3")) == "sh -c 'exit 3'"
    assert format_command(("a b",)) == "a b"

"""A real engine whose time of day steps."""

import pytest

from integration.clocks.stepped import SteppedClock
from integration.harness import Engine
from sampan.lib.go import gotime

DAY_S = 86400


@pytest.fixture(scope="module")
def stepped():
    engine = Engine()
    clock = SteppedClock(engine.home)
    engine.program = clock.program
    with engine.running():
        yield engine, clock


def test_the_daemon_and_its_monitors_have_the_stepped_clock(stepped):
    engine, clock = stepped
    clock.set_ahead(30 * DAY_S)
    before_ns = clock.now_ns()
    engine.start_idle("idle")
    found = engine.inspect("idle")
    for moment in (found["Created"], found["State"]["StartedAt"]):
        assert before_ns < gotime.parse_ns(moment) < clock.now_ns()

"""A real engine whose time of day steps."""

import os
import signal
from pathlib import Path

import pytest

from integration.clocks.stepped import SteppedClock
from integration.harness import Engine, eventually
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
    container = engine.inspect("idle")
    for moment in (container["Created"], container["State"]["StartedAt"]):
        assert before_ns < gotime.parse_ns(moment) < clock.now_ns()


def test_a_clock_step_does_not_end_the_health_start_period(stepped):
    engine, clock = stepped
    clock.set_ahead(0)
    check = ("--health-cmd=false", "--health-interval=50ms", "--health-retries=1")
    engine.start_idle("slow", *check, "--health-start-period=1h")
    engine.wait_for("slow", lambda state: state["Health"]["Log"])
    clock.set_ahead(DAY_S)
    stepped_ns = clock.now_ns()
    state = engine.wait_for(
        "slow", lambda state: gotime.parse_ns(state["Health"]["Log"][-1]["Start"]) > stepped_ns
    )
    assert state["Health"]["Status"] == "starting"
    engine.docker("rm", "-f", "slow")


def test_an_exit_without_a_daemon_counts_after_the_clock_went_back(stepped):
    engine, clock = stepped
    clock.set_ahead(DAY_S)
    engine.start_idle("twice")
    engine.docker("restart", "-t0", "twice")
    pid = engine.read_state("twice")["Pid"]
    engine.stop()
    clock.set_ahead(0)
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: not Path(f"/proc/{pid}").exists())
    engine.start()
    assert engine.wait_for("twice", "exited")["ExitCode"] == 137

"""`--health-on-failure`: what happens to a container that turns unhealthy."""

import time

import pytest

from integration.harness import BUSYBOX

PROBE = ("--health-cmd", "test ! -e /bad", "--health-interval", "200ms", "--health-retries", "1")


@pytest.fixture
def started(engine, cleaned):
    """`started("kill", "--restart=always")`: a container that has turned unhealthy."""

    def run(reaction, *flags, by_label=False):
        say = engine.sampan
        how = f"--health-on-failure={reaction}"
        if by_label:
            say = engine.docker
            how = f"--label=org.sampan.health-on-failure={reaction}"
        script = "trap 'exit 5' TERM; while :; do sleep 0.1; done"
        name = say("run", "-d", how, *PROBE, *flags, BUSYBOX, "sh", "-c", script).stdout.strip()
        engine.docker("exec", "-d", name, "touch", "/bad")  # the reaction may kill `touch`
        return name

    return run


def test_none_only_reports_the_unhealthy_state(engine, started):
    name = started("none")
    engine.wait_for(name, lambda state: state["Health"]["Status"] == "unhealthy")
    time.sleep(0.6)
    assert engine.read_state(name)["Running"]


def test_kill_terminates_the_container_and_the_restart_policy_applies(engine, started):
    name = started("kill")
    state = engine.wait_for(name, lambda state: not state["Running"])
    assert state["ExitCode"] == 137
    name = started("kill", "--restart=on-failure:1")
    engine.wait_for(name, lambda state: state["RestartCount"] == 1)


def test_stop_is_permanent_and_graceful(engine, started):
    name = started("stop", "--restart=always")
    state = engine.wait_for(name, lambda state: not state["Running"])
    assert (state["ExitCode"], state["RestartCount"]) == (5, 0)
    time.sleep(0.5)
    assert engine.read_state(name)["Status"] == "exited"


def test_restart_begins_a_new_run_that_can_be_healthy(engine, started):
    name = started("restart")
    before = engine.read_state(name)["StartedAt"]
    engine.wait_for(name, lambda state: state["StartedAt"] > before)
    while engine.docker("exec", name, "rm", "-f", "/bad", check=False).returncode:
        time.sleep(0.05)  # on a busy machine it's restarted again before that
    state = engine.wait_for(name, lambda state: state["Health"]["Status"] == "healthy")
    assert state["Running"]


def test_label_is_enough_for_other_clients(engine, started):
    name = started("stop", by_label=True)
    engine.wait_for(name, lambda state: not state["Running"])


def test_unknown_reactions_are_refused(engine):
    done = engine.sampan("run", "--health-on-failure", "pray", BUSYBOX, check=False)
    assert done.returncode == 125
    assert "must be one of none, kill, restart, stop" in done.stderr
    label = "org.sampan.health-on-failure=pray"
    done = engine.docker("run", "--label", label, BUSYBOX, check=False)
    assert (done.returncode, f"invalid label {label}" in done.stderr) == (125, True)

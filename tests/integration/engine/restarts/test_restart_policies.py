"""Restart policies through the docker CLI: back-off, daemon restarts, a machine that went down."""

import os
import signal
import time
from contextlib import suppress
from datetime import datetime

import pytest

from faults.outcome import read_status
from integration.engine.scenes import list_events, start_script


def run(engine, name, policy, *flags, script="exec sleep 1000"):
    start_script(engine.docker, name, script, f"--restart={policy}", *flags)
    return name


def test_the_restart_delay_doubles(engine):
    since = time.time()
    name = run(engine, "failing", "always", script="false")
    engine.wait_for(name, lambda state: state["RestartCount"] >= 5)
    died, began = (
        [event["timeNano"] for event in list_events(engine, since, container=name, event=action)]
        for action in ("die", "start")
    )
    pauses = [(start - die) / 1e9 for die, start in zip(died, began[1:], strict=False)]
    for pause, least in zip(pauses, (0.1, 0.2, 0.4, 0.8), strict=False):
        assert least <= pause < least * 2 + 3, pauses  # a busy machine adds to each


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_containers_keep_running_across_a_daemon_restart(engine, number):
    names = [run(engine, f"on-{policy}", policy) for policy in ("no", "always", "unless-stopped")]
    before = {name: engine.read_state(name)["Pid"] for name in names}
    engine.restart(number)
    for name in names:
        state = engine.read_state(name)
        assert (state["Pid"], state["RestartCount"]) == (before[name], 0)


def test_only_always_starts_what_a_user_had_stopped(engine):
    for policy in ("always", "unless-stopped"):
        engine.docker("stop", "-t", "0", run(engine, policy, policy))
    engine.restart()
    engine.wait_for("always", "running")
    time.sleep(0.5)
    assert engine.read_state("unless-stopped")["Status"] == "exited"


def cut_power(engine, containers):
    """End the daemon, and the containers with these states, as a machine that loses its power."""
    engine.stop(signal.SIGKILL)
    for container in containers:
        for victim in (read_status(container["Pid"], "PPid"), container["Pid"]):
            with suppress(ProcessLookupError):
                os.kill(victim, signal.SIGKILL)


def test_policies_restart_containers_after_a_host_reboot(engine):
    names = [run(engine, f"up-{policy}", policy) for policy in ("no", "always", "unless-stopped")]
    begun = {name: engine.read_state(name) for name in names}
    cut_power(engine, begun.values())
    engine.start()
    for name in names[1:]:
        state = engine.wait_for(name, "running")
        assert moment(state) > moment(begun[name])
    state = engine.read_state("up-no")
    assert (state["Status"], state["ExitCode"]) == ("exited", 137)


def test_a_start_that_fails_at_boot_is_tried_again(engine, tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    source = ("--mount", f"type=bind,src={disk},dst=/disk")
    names = {"patient": "always", "thrice": "on-failure:3"}
    for name, policy in names.items():
        run(engine, name, policy, *source)
    disk.rmdir()  # mounted later than the engine starts, say
    cut_power(engine, [engine.read_state(name) for name in names])
    engine.start()
    state = engine.wait_for("thrice", "exited")
    assert (state["RestartCount"], state["ExitCode"]) == (3, 128)
    state = engine.wait_for("patient", lambda state: state["RestartCount"] >= 3)
    assert state["Status"] == "restarting"
    assert "disk" in state["Error"]
    disk.mkdir()
    engine.wait_for("patient", "running")


def moment(state):
    return datetime.fromisoformat(state["StartedAt"])


def test_waiting_for_a_restart_outlives_the_daemon(engine):
    name = run(engine, "waiting", "always", script="sleep 0.2; exit 1")
    engine.wait_for(name, "restarting")
    engine.restart()
    after = engine.read_state(name)["RestartCount"]
    engine.wait_for(name, lambda state: state["RestartCount"] > after)


def test_stop_ends_the_restarts(engine):
    name = run(engine, "looping", "unless-stopped", script="false")
    engine.wait_for(name, lambda state: state["RestartCount"] >= 2)
    engine.docker("stop", name)
    count = engine.read_state(name)["RestartCount"]
    time.sleep(1)
    state = engine.read_state(name)
    assert (state["Status"], state["RestartCount"]) == ("exited", count)
    engine.restart()
    time.sleep(0.5)
    assert engine.read_state(name)["Status"] == "exited"


def test_policy_can_be_changed_while_it_runs(engine):
    name = run(engine, "changed", "no", script="until [ -e /go ]; do sleep 0.05; done; exit 1")
    engine.docker("update", "--restart=on-failure:1", name)
    engine.docker("exec", name, "touch", "/go", check=False)  # it may end with the container
    state = engine.wait_for(name, "exited")
    assert state["RestartCount"] == 1

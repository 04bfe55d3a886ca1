"""Restart policies through the docker CLI: back-off, daemon restarts, a machine that went down."""

import os
import signal
import time
from contextlib import suppress
from datetime import datetime
from pathlib import Path

import pytest

from integration.harness import BUSYBOX


@pytest.fixture
def run(file_engine):
    """`run(name, policy, "cmd")`: a detached container; gone after the test."""

    def start(name, policy, *command, options=()):
        words = ("run", "-d", "--name", name, f"--restart={policy}", *options, BUSYBOX)
        file_engine.docker(*words, *(command or ("sleep", "1000")))
        return name

    yield start
    file_engine.remove_containers()


def test_pauses_between_restarts_double(file_engine, run):
    since = str(time.time())
    name = run("failing", "always", "false")
    file_engine.wait_for(name, lambda found: found["RestartCount"] >= 5)
    filters = ("--filter", f"container={name}", "--format", "{{.Action}} {{.TimeNano}}")
    text = file_engine.docker("events", "--since", since, "--until", str(time.time()), *filters)
    events = [row.split() for row in text.stdout.splitlines()]
    died = [int(moment) for action, moment in events if action == "die"]
    began = [int(moment) for action, moment in events if action == "start"]
    pauses = [(start - die) / 1e9 for die, start in zip(died, began[1:], strict=False)]
    for pause, least in zip(pauses, (0.1, 0.2, 0.4, 0.8), strict=False):
        assert least <= pause < least * 2 + 3, pauses  # a busy machine adds to each


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_running_containers_just_go_on_over_a_daemon_restart(file_engine, run, number):
    names = [run(f"on-{policy}", policy) for policy in ("no", "always", "unless-stopped")]
    before = {name: file_engine.read_state(name)["Pid"] for name in names}
    file_engine.restart(number)
    for name in names:
        found = file_engine.read_state(name)
        assert (found["Pid"], found["RestartCount"]) == (before[name], 0)


def test_only_always_starts_what_a_user_had_stopped(file_engine, run):
    for policy in ("always", "unless-stopped"):
        file_engine.docker("stop", "-t", "0", run(policy, policy))
    file_engine.restart()
    file_engine.wait_for("always", "running")
    time.sleep(0.5)
    assert file_engine.read_state("unless-stopped")["Status"] == "exited"


def cut_power(engine, containers):
    """End the daemon, and the containers with these states, as a machine that loses its power."""
    engine.stop(signal.SIGKILL)
    for found in containers:
        stat = Path(f"/proc/{found['Pid']}/stat").read_text()
        monitor = int(stat.rpartition(")")[2].split()[1])
        for victim in (monitor, found["Pid"]):
            with suppress(ProcessLookupError):
                os.kill(victim, signal.SIGKILL)


def test_policies_bring_containers_back_after_the_machine_went_down(file_engine, run):
    names = [run(f"up-{policy}", policy) for policy in ("no", "always", "unless-stopped")]
    begun = {name: file_engine.read_state(name) for name in names}
    cut_power(file_engine, begun.values())
    file_engine.start()
    for name in names[1:]:
        found = file_engine.wait_for(name, "running")
        assert moment(found) > moment(begun[name])
    found = file_engine.read_state("up-no")
    assert (found["Status"], found["ExitCode"]) == ("exited", 137)


def test_a_start_that_fails_at_boot_is_tried_again(file_engine, run, tmp_path):
    disk = tmp_path / "disk"
    disk.mkdir()
    source = ("--mount", f"type=bind,src={disk},dst=/disk")
    names = {"patient": "always", "thrice": "on-failure:3"}
    for name, policy in names.items():
        run(name, policy, options=source)
    disk.rmdir()  # mounted later than the engine starts, say
    cut_power(file_engine, [file_engine.read_state(name) for name in names])
    file_engine.start()
    found = file_engine.wait_for("thrice", "exited")
    assert (found["RestartCount"], found["ExitCode"]) == (3, 128)
    found = file_engine.wait_for("patient", lambda found: found["RestartCount"] >= 3)
    assert found["Status"] == "restarting"
    assert "disk" in found["Error"]
    disk.mkdir()
    file_engine.wait_for("patient", "running")


def moment(found):
    return datetime.fromisoformat(found["StartedAt"][:26])


def test_waiting_for_a_restart_outlives_the_daemon(file_engine, run):
    name = run("waiting", "always", "sh", "-c", "sleep 0.2; exit 1")
    file_engine.wait_for(name, "restarting")
    file_engine.restart()
    after = file_engine.read_state(name)["RestartCount"]
    file_engine.wait_for(name, lambda found: found["RestartCount"] > after)


def test_stop_ends_the_restarts(file_engine, run):
    name = run("looping", "unless-stopped", "false")
    file_engine.wait_for(name, lambda found: found["RestartCount"] >= 2)
    file_engine.docker("stop", name)
    count = file_engine.read_state(name)["RestartCount"]
    time.sleep(1)
    found = file_engine.read_state(name)
    assert (found["Status"], found["RestartCount"]) == ("exited", count)
    file_engine.restart()
    time.sleep(0.5)
    assert file_engine.read_state(name)["Status"] == "exited"


def test_policy_can_be_changed_while_it_runs(file_engine, run):
    name = run("changed", "no", "sh", "-c", "until [ -e /go ]; do sleep 0.05; done; exit 1")
    file_engine.docker("update", "--restart=on-failure:1", name)
    file_engine.docker("exec", name, "touch", "/go", check=False)  # it may end with the container
    found = file_engine.wait_for(name, "exited")
    assert found["RestartCount"] == 1

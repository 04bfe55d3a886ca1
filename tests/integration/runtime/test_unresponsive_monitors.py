"""Monitors that get nonsense, fail, or don't answer: what they watch goes on."""

import asyncio
import os
import signal
import socket
import subprocess
from contextlib import suppress

import pytest

from integration.containers.waiting import eventually
from integration.runtime.conftest import attach, children_of, converse, finish, kill, signal_monitor
from sampan.errors import Unavailable
from sampan.runtime import monitor_control as control
from sampan.runtime import task as task_module
from sampan.runtime import tasks as tasks_module
from sampan.runtime.monitor_client import connect
from sampan.runtime.monitor_control import MonitorRefused
from support.programs import write_script

NAP = f"1000.{os.getpid()}"  # by which its sleepers are known


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(tasks_module, "ADOPT_BUDGET_S", 0.3)
    monkeypatch.setattr(tasks_module, "LAUNCH_RESULT_TIMEOUT_S", 0.3)
    monkeypatch.setattr(control, "RECOVERY_WAIT_S", 0.2)
    monkeypatch.setattr(task_module, "EXIT_REPORT_TIMEOUT_S", 0.2)


async def test_malformed_requests_are_refused_without_side_effects(bench):
    task = await bench.launch("cat", open_stdin=True, terminal=True)
    for arguments in ({"rows": "many"}, {"rows": 70000, "columns": -1}, {}):
        with suppress(MonitorRefused):
            await task.control.call("resize", **arguments)
    for line in (b"nonsense\n", b"[]\n", b'{"op":"exec"}\n', b'{"op":"control"}\nnonsense\n'):
        sock = await connect(task.spec.state_dir)
        await asyncio.get_running_loop().sock_sendall(sock, line)
        sock.shutdown(socket.SHUT_WR)
        while await asyncio.get_running_loop().sock_recv(sock, 100):
            continue
        sock.close()
    stream = await attach(task)
    await stream.write(b"well\n")
    assert (await stream.read()).startswith(b"well")
    await stream.aclose()
    await kill(task)


async def test_a_lost_monitor_connection_is_reestablished(bench):
    task = await bench.launch("sleep", "60")
    before = task.control
    before._transport.abort()
    await eventually(lambda: task.control is not before)
    await task.kill(signal.SIGTERM)
    await kill(task)


async def test_an_unresponsive_monitor_is_adopted_when_it_responds_again(bench, monkeypatch):
    before = await bench.launch("sh", "-c", "read x; echo $x; exit 4", open_stdin=True)
    await bench.restart(before)
    signal_monitor(before, signal.SIGSTOP)
    task = await bench.adopt(before.spec)
    assert task.pid == before.pid
    with pytest.raises(Unavailable, match="doesn't answer"):
        await task.pause()
    monkeypatch.setattr(control, "RECOVERY_WAIT_S", 60)
    signal_monitor(task, signal.SIGCONT)
    await task.resize(1, 1)
    assert await converse(task, b"two\n") == b"two\n"
    assert (await finish(task)).code == 4


async def test_a_pause_reported_as_failed_does_not_take_effect_later(bench, monkeypatch):
    task = await bench.launch("sh", "-c", "read x; exit 6", open_stdin=True)
    monkeypatch.setattr(control, "RUNTIME_TIMEOUT_S", 0.2)
    signal_monitor(task, signal.SIGSTOP)
    with pytest.raises(Unavailable, match="doesn't answer"):
        await task.pause()
    monkeypatch.setattr(control, "RECOVERY_WAIT_S", 60)
    signal_monitor(task, signal.SIGCONT)
    await converse(task, b"\n")
    assert (await finish(task)).code == 6


async def test_a_container_can_be_killed_whose_monitor_never_answers(bench, monkeypatch):
    monkeypatch.setattr(control, "RESPONSE_TIMEOUT_S", 0.5)
    task = await bench.launch("sleep", "60")
    signal_monitor(task, signal.SIGSTOP)
    await kill(task)


@pytest.fixture
def hanging(tmp_path):
    """An OCI runtime whose `create` never ends."""
    script = f'case "$*" in *" create "*) exec sleep {NAP};; esac\nexec crun "$@"'
    return str(write_script(tmp_path / "crun-hangs", script))


async def test_a_start_that_hangs_fails_and_leaves_no_process(bench, hanging, monkeypatch):
    monkeypatch.setattr(control, "RUNTIME_TIMEOUT_S", 0.3)
    task = await bench.create("true", runtime_path=hanging)
    with pytest.raises(Unavailable, match="hasn't started the container in time"):
        await task.launch()
    await task.delete()
    await eventually(lambda: not children_of(bench.service.zygote_pid))
    assert not _sleepers()


async def test_a_start_that_hangs_keeps_no_other_daemon_from_starting(bench, hanging):
    task = await bench.create("true", runtime_path=hanging)
    launching = asyncio.ensure_future(task.launch())
    await eventually(_sleepers)
    launching.cancel()
    await bench.restart(task)
    assert await bench.adopt(task.spec) is None
    await eventually(lambda: not _sleepers())
    await bench.service.discard(task.spec)


async def test_a_container_that_the_runtime_cannot_kill_is_waited_for_once(
    bench, tmp_path, monkeypatch
):
    """The next daemon's start would take as long as there are such containers, three times."""
    for name, limit_s in (("DELETE_BUDGET_S", 0.3), ("MIN_DELETE_TIMEOUT_S", 0.05)):
        monkeypatch.setattr(tasks_module, name, limit_s)
    await bench.restart()
    path = write_script(tmp_path / "crun-stuck", f"exec sleep {NAP}")
    specs = [bench.spec("true", runtime_path=str(path)) for _ in range(5)]
    async with asyncio.timeout(60):
        for spec in specs:
            spec.state_dir.mkdir(parents=True, exist_ok=True)
            assert await bench.adopt(spec) is None
            await bench.service.discard(spec)
            assert not spec.state_dir.exists()
    assert not _sleepers()


def _sleepers():
    return f"sleep {NAP}" in subprocess.check_output(["ps", "-eo", "args"], text=True).splitlines()

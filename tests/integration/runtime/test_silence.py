"""Monitors that get nonsense, fail, or don't answer: what they watch goes on."""

import asyncio
import os
import signal
import socket
from pathlib import Path

import pytest

from integration.runtime.conftest import finish, output, rest_of
from integration.runtime.test_survival import children_of, parent_of
from sampan.errors import Unavailable
from sampan.lib.dataclass import replace
from sampan.runtime import task as task_module
from sampan.runtime import tasks as tasks_module
from sampan.runtime.monitor import control
from sampan.runtime.monitor.client import connect
from sampan.runtime.monitor.control import MonitorRefused
from sampan.runtime.tasks import ContainerTask

pytestmark = pytest.mark.integration

NAP = f"1000.{os.getpid()}"  # by which its sleepers are known


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    monkeypatch.setattr(tasks_module, "PATIENCE_S", 0.3)
    monkeypatch.setattr(tasks_module, "START_PATIENCE_S", 0.3)
    monkeypatch.setattr(control, "ANSWER_S", 0.5)
    monkeypatch.setattr(control, "SILENT_S", 0.2)
    monkeypatch.setattr(task_module, "GRACE_S", 0.2)


async def until(true):
    for _ in range(1000):
        if true():
            return
        await asyncio.sleep(0.01)
    raise AssertionError


def test_requests_that_make_no_sense_are_refused_and_harm_nobody(bench, run):
    async def scenario(service):
        spec = bench.spec("cat", open_stdin=True, terminal=True)
        task = await service.create(spec)
        await task.launch()
        for arguments in ({"rows": "many"}, {"rows": 70000, "columns": -1}, {}):
            try:
                await task.control.call("resize", **arguments)
            except MonitorRefused:
                continue
        for line in (b"nonsense\n", b"[]\n", b'{"op":"exec"}\n', b'{"op":"control"}\nnonsense\n'):
            sock = await connect(spec.state_dir)
            await asyncio.get_running_loop().sock_sendall(sock, line)
            sock.shutdown(socket.SHUT_WR)
            while await asyncio.get_running_loop().sock_recv(sock, 100):
                continue
            sock.close()
        stream = await task.attach(stdin=True, stdout=True, stderr=True)
        await stream.write(b"well\n")
        assert (await stream.read()).startswith(b"well\r\n")
        await stream.aclose()
        await task.kill(signal.SIGKILL)
        assert (await finish(task)).code == 137

    run(scenario)


def test_a_lost_conversation_is_taken_up_again(bench, run):
    async def scenario(service):
        task = await service.create(bench.spec("sleep", "60"))
        await task.launch()
        before = task.control
        before._transport.abort()
        await until(lambda: task.control is not before)
        await task.kill(signal.SIGTERM)
        await task.kill(signal.SIGKILL)
        assert (await asyncio.wait_for(finish(task), 60)).code == 137

    run(scenario)


def test_a_silent_monitor_is_taken_over_when_it_answers_again(bench, run):
    spec = bench.spec("sh", "-c", "read x; echo $x; exit 4", open_stdin=True)
    pids = []

    async def first(service):
        task = await service.create(spec)
        pids.append(await task.launch())
        await task.detach()
        os.kill(parent_of(pids[0]), signal.SIGSTOP)

    async def second(service):
        task = await asyncio.wait_for(service.adopt(spec.id, spec), 60)
        assert isinstance(task, ContainerTask)
        assert task.pid == pids[0]
        with pytest.raises(Unavailable, match="doesn't answer"):
            await task.pause()
        os.kill(parent_of(pids[0]), signal.SIGCONT)
        await task.resize(1, 1)
        stream = await task.attach(stdin=True, stdout=True, stderr=True)
        await stream.write(b"two\n")
        assert output(await rest_of(stream)) == b"two\n"
        assert (await finish(task)).code == 4

    run(first)
    run(second)


def test_a_pause_that_was_reported_as_failed_does_not_come_late(bench, run, monkeypatch):
    monkeypatch.setattr(control, "RUNTIME_S", 0.2)

    async def scenario(service):
        spec = bench.spec("sh", "-c", "read x; exit 6", open_stdin=True)
        task = await service.create(spec)
        monitor = parent_of(await task.launch())
        os.kill(monitor, signal.SIGSTOP)
        with pytest.raises(Unavailable, match="doesn't answer"):
            await task.pause()
        os.kill(monitor, signal.SIGCONT)
        stream = await task.attach(stdin=True, stdout=True, stderr=True)
        await stream.write(b"\n")
        await rest_of(stream)
        assert (await finish(task)).code == 6

    run(scenario)


def test_a_container_can_be_killed_whose_monitor_never_answers(bench, run):
    async def scenario(service):
        task = await service.create(bench.spec("sleep", "60"))
        monitor = parent_of(await task.launch())
        os.kill(monitor, signal.SIGSTOP)
        await task.kill(signal.SIGKILL)
        assert (await asyncio.wait_for(finish(task), 60)).code == 137

    run(scenario)


@pytest.fixture
def hanging(tmp_path):
    """An OCI runtime whose `create` never ends."""
    path = tmp_path / "crun-hangs"
    path.write_text(
        f'#!/bin/sh\ncase "$*" in *" create "*) exec sleep {NAP};; esac\nexec crun "$@"\n'
    )
    path.chmod(0o755)
    return str(path)


def test_a_start_that_hangs_fails_and_leaves_no_process(bench, run, hanging, monkeypatch):
    monkeypatch.setattr(control, "RUNTIME_S", 0.3)

    async def scenario(service):
        task = await service.create(replace(bench.spec("true"), runtime_path=hanging))
        with pytest.raises(Unavailable, match="hasn't started the container in time"):
            await task.launch()
        await task.delete()
        await until(lambda: not children_of(service.zygote_pid))

    run(scenario)
    assert not _sleepers()


def test_a_start_that_hangs_keeps_no_other_daemon_from_starting(bench, run, hanging):
    spec = replace(bench.spec("true"), runtime_path=hanging)

    async def first(service):
        task = await service.create(spec)
        launching = asyncio.ensure_future(task.launch())
        await until(_sleepers)
        launching.cancel()
        await task.detach()

    async def second(service):
        assert await asyncio.wait_for(service.adopt(spec.id, spec), 60) is None
        await until(lambda: not _sleepers())
        await service.discard(spec)

    run(first)
    run(second)


def test_what_the_runtime_cant_end_is_waited_for_once(bench, run, tmp_path, monkeypatch):
    """The next daemon's start would take as long as there are such containers, three times."""
    for name, limit_s in (("DELETE_PATIENCE_S", 0.3), ("LEAST_DELETE_PATIENCE_S", 0.05)):
        monkeypatch.setattr(tasks_module, name, limit_s)
    path = tmp_path / "crun-stuck"
    path.write_text(f"#!/bin/sh\nexec sleep {NAP}\n")
    path.chmod(0o755)
    specs = [replace(bench.spec("true"), runtime_path=str(path)) for _ in range(5)]

    async def scenario(service):
        async with asyncio.timeout(60):
            for spec in specs:
                spec.state_dir.mkdir(parents=True, exist_ok=True)
                assert await service.adopt(spec.id, spec) is None
                await service.discard(spec)
                assert not spec.state_dir.exists()

    run(scenario)
    assert not _sleepers()


def _sleepers() -> list[Path]:
    return [
        path
        for path in Path("/proc").glob("[0-9]*/cmdline")
        if _read(path) == f"sleep\0{NAP}\0".encode()
    ]


def _read(path: Path) -> bytes:
    try:
        return path.read_bytes()
    except OSError:
        return b""

"""Daemons, monitors and zygotes that die: tasks go on, or end with a status that is found."""

import asyncio
import os
import signal
from pathlib import Path

import pytest

from integration.runtime.conftest import finish, output, rest_of
from sampan.lib.dataclass import replace
from sampan.linux import scopes
from sampan.runtime.tasks import ContainerTask, ExitStatus

pytestmark = pytest.mark.integration


def test_a_container_outlives_its_daemon_and_is_adopted(bench, run):
    spec = bench.spec("sh", "-c", "echo one; read x; echo $x; exit 9", open_stdin=True)
    pids = []

    async def first(service):
        task = await service.create(spec)
        pids.append(await task.launch())
        await task.detach()

    async def second(service):
        task = await service.adopt(spec.id, spec)
        assert isinstance(task, ContainerTask)
        assert task.pid == pids[0]
        stream = await task.attach(stdin=True, stdout=True, stderr=True)
        await stream.write(b"two\n")
        assert output(await rest_of(stream)) == b"two\n"
        assert (await finish(task)).code == 9

    run(first)
    run(second)
    assert [row["log"] for row in bench.log(spec)] == ["one\n", "two\n"]


def test_a_container_keeps_its_control_group_under_a_daemon_of_other_settings(bench, run):
    spec = bench.spec("sleep", "60")

    async def first(service):
        task = await service.create(spec)
        await task.launch()
        await task.detach()

    async def second(service):
        elsewhere = replace(spec, cgroup_path="/system.slice/docker-1f.scope")
        task = await service.adopt(spec.id, elsewhere)
        assert bench.layout.processes(task.spec.cgroup_path) == [task.pid]
        assert scopes.RUNTIME_FLAG not in task.program.argv
        await task.kill(signal.SIGKILL)
        await finish(task)

    run(first)
    run(second)


def test_an_exit_without_a_daemon_is_found_later(bench, run):
    spec = bench.spec("sh", "-c", "sleep 0.3; echo end; exit 5")

    async def first(service):
        task = await service.create(spec)
        await task.launch()
        await task.detach()

    async def second(service):
        await asyncio.sleep(0.6)
        status = await service.adopt(spec.id, spec)
        assert isinstance(status, ExitStatus)
        assert status.code == 5
        await service.discard(spec)
        assert await service.adopt(spec.id, spec) is None

    run(first)
    run(second)
    assert [row["log"] for row in bench.log(spec)] == ["end\n"]


def test_a_killed_monitor_ends_its_container_with_137(bench, run):
    async def scenario(service):
        spec = bench.spec("sleep", "60")
        task = await service.create(spec)
        pid = await task.launch()
        monitor = parent_of(pid)
        os.kill(monitor, signal.SIGKILL)
        status = await asyncio.wait_for(task.wait(), 60)
        assert status.code == 137
        assert await service.adopt(spec.id, spec) == status
        await task.delete()
        assert not any(folder.exists() for folder in bench.layout.folders(spec.cgroup_path))

    run(scenario)


def parent_of(pid: int) -> int:
    rows = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(row.split()[1]) for row in rows if row.startswith("PPid:"))


def test_a_monitor_killed_while_no_daemon_ran_is_buried_at_adoption(bench, run):
    spec = bench.spec("sleep", "60")
    pids = []

    async def first(service):
        task = await service.create(spec)
        pids.append(await task.launch())
        await task.detach()
        os.kill(parent_of(pids[0]), signal.SIGKILL)

    async def second(service):
        status = await service.adopt(spec.id, spec)
        assert isinstance(status, ExitStatus)
        assert status.code == 137

    run(first)
    run(second)


def test_a_killed_zygote_harms_nobody_and_is_replaced(bench, run):
    async def scenario(service):
        task = await service.create(bench.spec("sleep", "60"))
        await task.launch()
        old = service.zygote_pid
        os.kill(old, signal.SIGKILL)
        await asyncio.sleep(0.05)
        other = await service.create(bench.spec("true"))
        await other.launch()
        assert (await finish(other)).code == 0
        assert service.zygote_pid != old
        await task.kill(signal.SIGTERM)
        await task.kill(signal.SIGKILL)
        assert (await finish(task)).code == 137

    run(scenario)


def test_a_stopped_zygote_is_replaced(bench, run, monkeypatch):
    monkeypatch.setattr("sampan.runtime.monitor.client.STUCK_S", 0)

    async def scenario(service):
        old = service.zygote_pid
        os.kill(old, signal.SIGSTOP)
        waiting = await service.begin(bench.spec("true"))
        other = await service.create(bench.spec("true"))
        os.kill(old, signal.SIGCONT)
        await waiting.await_ready()
        for task in (other, waiting):
            await task.launch()
            assert (await finish(task)).code == 0

    run(scenario)


def children_of(pid: int) -> list[int]:
    return [int(p) for p in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def test_a_daemon_that_dies_before_launch_leaves_no_monitor(bench, run):
    spec = bench.spec("true")

    async def scenario(service):
        task = await service.create(spec)
        monitors = children_of(service.zygote_pid)
        assert monitors
        await task.detach()
        for _ in range(100):
            if not children_of(service.zygote_pid):
                break
            await asyncio.sleep(0.02)
        assert not children_of(service.zygote_pid)
        assert await service.adopt(spec.id, spec) is None

    run(scenario)

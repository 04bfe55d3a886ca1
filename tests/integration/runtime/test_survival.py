"""Daemons, monitors and zygotes that die: tasks go on, or end with a status that is found."""

import asyncio
import os
import signal

from msgspec.structs import replace

from integration.containers.waiting import eventually
from integration.runtime.conftest import children_of, converse, finish, kill, signal_monitor
from sampan.linux import scopes


async def test_a_container_outlives_its_daemon_and_is_adopted(bench):
    before = await bench.launch("sh", "-c", "echo one; read x; echo $x; exit 9", open_stdin=True)
    await eventually(lambda: bench.log(before.spec))
    await bench.restart(before)
    task = await bench.adopt(before.spec)
    assert task.pid == before.pid
    assert await converse(task, b"two\n") == b"two\n"
    assert (await finish(task)).code == 9
    assert [row["log"] for row in bench.log(task.spec)] == ["one\n", "two\n"]


async def test_a_container_keeps_its_control_group_under_a_daemon_of_other_settings(bench):
    task = await bench.launch("sleep", "60")
    await bench.restart(task)
    elsewhere = replace(task.spec, cgroup_path="/system.slice/docker-1f.scope")
    task = await bench.adopt(elsewhere)
    assert bench.layout.list_pids(task.spec.cgroup_path) == [task.pid]
    assert scopes.RUNTIME_FLAG not in task.program.argv
    await kill(task)


async def test_an_exit_without_a_daemon_is_found_later(bench):
    task = await bench.launch("sh", "-c", "sleep 0.3; echo end; exit 5")
    await bench.restart(task)
    await eventually((task.spec.state_dir / "exit.json").exists)
    assert (await bench.adopt(task.spec)).code == 5
    await bench.service.discard(task.spec)
    assert await bench.adopt(task.spec) is None
    assert [row["log"] for row in bench.log(task.spec)] == ["end\n"]


async def test_a_container_exits_with_137_when_its_monitor_is_killed(bench):
    task = await bench.launch("sleep", "60")
    signal_monitor(task, signal.SIGKILL)
    status = await asyncio.wait_for(task.wait(), 60)
    assert status.code == 137
    assert await bench.adopt(task.spec) == status
    await task.delete()
    assert not any(
        folder.exists() for folder in bench.layout.list_directories(task.spec.cgroup_path)
    )


async def test_a_monitor_killed_while_no_daemon_ran_is_cleaned_up_at_adoption(bench):
    task = await bench.launch("sleep", "60")
    await bench.restart(task)
    signal_monitor(task, signal.SIGKILL)
    assert (await bench.adopt(task.spec)).code == 137


async def test_a_killed_zygote_affects_no_container_and_is_replaced(bench):
    task = await bench.launch("sleep", "60")
    old = bench.service.zygote_pid
    os.kill(old, signal.SIGKILL)
    await asyncio.sleep(0.05)
    other = await bench.launch("true")
    assert (await finish(other)).code == 0
    assert bench.service.zygote_pid != old
    await task.kill(signal.SIGTERM)
    await kill(task)


async def test_a_stopped_zygote_is_replaced(bench, monkeypatch):
    monkeypatch.setattr("sampan.runtime.monitor_client.STUCK_TIMEOUT_S", 0)
    old = bench.service.zygote_pid
    os.kill(old, signal.SIGSTOP)
    waiting = await bench.service.spawn_monitor(bench.spec("true"))
    other = await bench.create("true")
    os.kill(old, signal.SIGCONT)
    await waiting.await_ready()
    for task in (other, waiting):
        await task.launch()
        assert (await finish(task)).code == 0


async def test_a_daemon_that_dies_before_launch_leaves_no_monitor(bench):
    task = await bench.create("true")
    assert children_of(bench.service.zygote_pid)
    await task.detach()
    await eventually(lambda: not children_of(bench.service.zygote_pid))
    assert await bench.adopt(task.spec) is None

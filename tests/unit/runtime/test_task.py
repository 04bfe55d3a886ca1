import asyncio
import subprocess

from sampan.lib.concurrency.workers import Workers
from sampan.runtime.cgroup_warmup import CgroupWarmer
from sampan.runtime.task import ContainerTask, write_exit
from sampan.runtime.task_spec import ContainerTaskSpec


class Hanging:
    name = "crun"

    async def delete(self, _identifier):
        raise subprocess.TimeoutExpired("crun", 20)


async def test_waiters_are_notified_of_the_exit_even_if_the_runtime_hangs(tmp_path):
    process = await asyncio.create_subprocess_exec("sleep", "60")
    spec = ContainerTaskSpec(id="c1", bundle=tmp_path, state_dir=tmp_path)
    task = ContainerTask(spec, Hanging(), workers=Workers(), warmer=CgroupWarmer(None))
    task.adopt_process({"pid": process.pid, "started_ns": 1})
    task.control.connection_lost(None)  # there's no monitor any more
    assert (await task.wait()).code == 137
    await task.detach()
    assert await process.wait() == -9


async def test_a_monitor_that_recorded_the_exit_is_not_reported_as_gone(tmp_path, caplog):
    process = await asyncio.create_subprocess_exec("sleep", "60")
    spec = ContainerTaskSpec(id="c1", bundle=tmp_path, state_dir=tmp_path)
    task = ContainerTask(spec, Hanging(), workers=Workers(), warmer=CgroupWarmer(None))
    task.adopt_process({"pid": process.pid, "started_ns": 1})
    process.kill()
    await process.wait()
    write_exit(spec, 3)
    task.control.connection_lost(None)
    assert (await task.wait()).code == 3
    await task.detach()
    assert "monitor gone" not in caplog.text

import asyncio
import subprocess

from sampan.lib.concurrency.workers import Workers
from sampan.runtime.cgroup_warmup import GroupWarmth
from sampan.runtime.task import ContainerTask
from sampan.runtime.task_spec import ContainerTaskSpec


class Hanging:
    name = "crun"

    async def delete(self, _identifier):
        raise subprocess.TimeoutExpired("crun", 20)


def test_who_waits_learns_of_the_end_though_the_runtime_hangs(tmp_path):
    async def scenario(pid):
        spec = ContainerTaskSpec(id="c1", bundle=tmp_path, state_dir=tmp_path)
        task = ContainerTask(spec, Hanging(), workers=Workers(), warmth=GroupWarmth(None))
        task.take_over({"pid": pid, "started_ns": 1})
        task.control.connection_lost(None)  # there's no monitor any more
        assert (await asyncio.wait_for(task.wait(), 10)).code == 137
        await task.detach()

    with subprocess.Popen(["sleep", "60"]) as process:
        asyncio.run(scenario(process.pid))
        assert process.wait() == -9

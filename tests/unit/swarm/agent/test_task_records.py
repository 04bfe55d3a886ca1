import asyncio

from sampan.lib.concurrency.workers import Workers
from sampan.swarm.agent.task_records import TaskRecord, TaskRecords
from sampan.swarm.model import TaskStatus
from sampan.swarm.states import TaskState
from simulation.objects import task


def test_records_are_root_only_and_persist_until_they_are_removed(tmp_path):
    async def scenario() -> None:
        records = TaskRecords(tmp_path / "tasks", Workers())
        assert await records.load() == []
        first = TaskRecord(task=task("t1", Env=["A=1"]), status=TaskStatus(state=TaskState.READY))
        second = TaskRecord(task=task("t2"), status=TaskStatus(state=TaskState.RUNNING))
        await records.save(first)
        await records.save(second)
        await records.save(TaskRecord(task=second.task, status=first.status))
        await records.delete("t1")
        await records.delete("gone")
        loaded = await TaskRecords(tmp_path / "tasks", Workers()).load()
        assert loaded == [TaskRecord(task=second.task, status=first.status)]

    asyncio.run(scenario())
    assert (tmp_path / "tasks").stat().st_mode & 0o777 == 0o700
    assert (tmp_path / "tasks" / "t2.json").stat().st_mode & 0o777 == 0o600

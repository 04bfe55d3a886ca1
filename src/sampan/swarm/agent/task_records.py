"""The agent's local task records, from which it resumes without a manager.

A record is written when a task is assigned, changes its desired state, starts running or ends. A
restarted daemon can therefore adopt running containers and report past exits. Intermediate steps
are idempotent and are repeated after a restart.

    <data-root>/swarm/worker/tasks/<task id>.json
"""

from pathlib import Path

import msgspec

from sampan.lib.atomicfile import write_atomic
from sampan.lib.concurrency.workers import Workers
from sampan.swarm.model import Task, TaskStatus


class TaskRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A task as a manager sent it last, with its status as this node knows it."""

    task: Task
    status: TaskStatus


class TaskRecords:
    """Stores one file per task. `save` is atomic and durable."""

    def __init__(self, directory: Path, workers: Workers) -> None:
        self._directory = directory
        self._workers = workers

    async def load(self) -> list[TaskRecord]:
        """Return all records, sorted by task id. Raises OSError or msgspec.DecodeError."""

        def read() -> list[bytes]:
            return [path.read_bytes() for path in sorted(self._directory.glob("*.json"))]

        records = await self._workers.run(read)
        return [msgspec.json.decode(body, type=TaskRecord) for body in records]

    async def save(self, record: TaskRecord) -> None:
        """Write the task's record, creating the directory if needed. Raises OSError."""

        def write() -> None:
            self._directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(self._directory / f"{record.task.id}.json", msgspec.json.encode(record))

        await self._workers.run(write)

    async def delete(self, task_id: str) -> None:
        """Delete the task's record file, if it exists."""
        await self._workers.run(
            lambda: (self._directory / f"{task_id}.json").unlink(missing_ok=True)
        )

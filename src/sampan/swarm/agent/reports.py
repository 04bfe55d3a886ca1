"""Holds the latest status of each task until a manager acknowledges it."""

import asyncio

from sampan.swarm.messages import TaskReport
from sampan.swarm.model import TaskStatus

MAX_BATCH_SIZE = 500


class StatusQueue:
    """The queue of statuses to report. `add` never waits; one session at a time sends them."""

    def __init__(self) -> None:
        self._pending: dict[str, TaskStatus] = {}
        self._wakeup = asyncio.Event()

    def add(self, task_id: str, status: TaskStatus) -> None:
        """Queue a status, replacing any unacknowledged status of the same task."""
        self._pending[task_id] = status
        self._wakeup.set()

    def forget(self, task_id: str) -> None:
        """Drop the waiting status of a task that has left this node."""
        self._pending.pop(task_id, None)

    async def wait_for_batch(self) -> tuple[TaskReport, ...]:
        """Wait for reports and return up to `MAX_BATCH_SIZE`; they remain until acknowledged."""
        while not self._pending:
            self._wakeup.clear()
            await self._wakeup.wait()
        batch = list(self._pending.items())[:MAX_BATCH_SIZE]
        return tuple(TaskReport(task_id=task_id, status=status) for task_id, status in batch)

    def acknowledge(self, batch: tuple[TaskReport, ...]) -> None:
        """Drop the reports that a manager acknowledged, unless their status changed meanwhile."""
        for report in batch:
            if self._pending.get(report.task_id) == report.status:
                del self._pending[report.task_id]

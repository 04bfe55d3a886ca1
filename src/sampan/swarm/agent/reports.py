"""Holds the latest status of each task until a manager acknowledges it."""

import asyncio

from sampan.swarm.messages import TaskReport
from sampan.swarm.model import TaskStatus

BATCH = 500


class Reports:
    """The queue of statuses to report. `add` never waits; one session at a time sends them."""

    def __init__(self) -> None:
        self._waiting: dict[str, TaskStatus] = {}
        self._news = asyncio.Event()

    def add(self, task_id: str, status: TaskStatus) -> None:
        """Queue a status, replacing any unacknowledged status of the same task."""
        self._waiting[task_id] = status
        self._news.set()

    def forget(self, task_id: str) -> None:
        """Drop the waiting status of a task that has left this node."""
        self._waiting.pop(task_id, None)

    async def wait_for_batch(self) -> tuple[TaskReport, ...]:
        """Wait for at least one report; reports stay queued until they are acknowledged."""
        while not self._waiting:
            self._news.clear()
            await self._news.wait()
        chosen = list(self._waiting.items())[:BATCH]
        return tuple(TaskReport(task_id=task_id, status=status) for task_id, status in chosen)

    def confirm(self, batch: tuple[TaskReport, ...]) -> None:
        """Drop the reports that a manager acknowledged, unless their status changed meanwhile."""
        for report in batch:
            if self._waiting.get(report.task_id) == report.status:
                del self._waiting[report.task_id]

"""Writes task status reports to the store in batched transactions.

A report is durable when `write` returns. It is dropped if the task is missing, belongs to another
node or has a later state. A conflicting transaction is rebuilt and retried. After several
conflicts, reports are written individually, so that one task does not block the batch.
"""

import asyncio
from collections.abc import Iterable, Sequence

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.messages import TaskReport
from sampan.swarm.model import Task
from sampan.swarm.states import TaskState, can_transition
from sampan.swarm.store.interface import ObjectMissing, OutOfDate, Store, Update

BATCH_DELAY_NS = NANOS // 100
MAX_BATCH_SIZE = 500
BATCH_ATTEMPTS = 3
SINGLE_ATTEMPTS = 20
CONFLICT_BACKOFF_NS = NANOS // 100


class _PendingWrite(Struct, eq=False):
    """One caller's reports."""

    node_id: str
    reports: Sequence[TaskReport]
    done: "asyncio.Future[None]" = field(
        default_factory=lambda: asyncio.get_running_loop().create_future()
    )


class ReportWriter:
    """Collects reports from `write`, and stores them in batches while `run` runs."""

    def __init__(self, store: Store, clock: Clock) -> None:
        self._store = store
        self._clock = clock
        self._pending: list[_PendingWrite] = []
        self._wakeup = asyncio.Event()

    async def write(self, node_id: str, reports: Sequence[TaskReport]) -> None:
        """Queue a node's reports and wait until they are durable. Raises NoQuorum."""
        call = _PendingWrite(node_id, reports)
        self._pending.append(call)
        self._wakeup.set()
        await call.done

    async def run(self) -> None:
        """Write queued reports until cancelled, passing each result to the waiting callers."""
        while True:
            await self._wakeup.wait()
            await self._clock.sleep(BATCH_DELAY_NS)
            self._wakeup.clear()
            calls, self._pending = self._pending, []
            try:
                await self._write_all(calls)
            except SampanError as error:
                _finish_calls(calls, error)
            except BaseException:
                _finish_calls(calls, Unavailable("the manager is shutting down"))
                raise
            else:
                _finish_calls(calls, None)

    async def _write_all(self, calls: Iterable[_PendingWrite]) -> None:
        """Write the last report of each node and task, in batches that fit a transaction."""
        # by node as well: a report about another node's task must not displace the true one
        newest = {
            (call.node_id, report.task_id): report for call in calls for report in call.reports
        }
        reports = [(node_id, report) for (node_id, _), report in newest.items()]
        size = min(MAX_BATCH_SIZE, self._store.max_changes)
        for start in range(0, len(reports), size):
            await self._write_batch(reports[start : start + size])

    async def _write_batch(self, reports: Sequence[tuple[str, TaskReport]]) -> None:
        """Write the reports together, or else individually. Raises OutOfDate if that fails too."""
        if await self._try_write(reports, BATCH_ATTEMPTS):
            return
        for report in reports:
            if not await self._try_write([report], SINGLE_ATTEMPTS):
                raise OutOfDate

    async def _try_write(self, reports: Sequence[tuple[str, TaskReport]], attempts: int) -> bool:
        """Store the (node id, report) pairs in one transaction; False if all attempts conflict.

        Stale reports are skipped. The delay after a conflict grows linearly.
        """
        for attempt in range(attempts):
            changes = [
                Update(changed)
                for node_id, report in reports
                if (changed := self._apply_report(node_id, report)) is not None
            ]
            try:
                await self._store.apply(*changes)
            except (OutOfDate, ObjectMissing):
                await self._clock.sleep(CONFLICT_BACKOFF_NS * (attempt + 1))
            else:
                return True
        return False

    def _apply_report(self, node_id: str, report: TaskReport) -> Task | None:
        """Return the task with the reported status; None if the report is stale or not allowed.

        That includes an unknown task, another node's task, an unchanged status, an earlier state or
        timestamp, and a state above REJECTED.
        """
        task = self._store.tables.find(Task, report.task_id)
        status = report.status
        if task is None or task.node_id != node_id or task.status == status:
            return None
        if not can_transition(task.status.state, status.state) or status.state > TaskState.REJECTED:
            return None
        if task.status.state == status.state and status.timestamp_ns < task.status.timestamp_ns:
            return None
        return replace(task, status=status)


def _finish_calls(calls: Iterable[_PendingWrite], error: SampanError | None) -> None:
    """Complete the calls that are still waiting, with `error` or else successfully."""
    for call in calls:
        if call.done.done():
            continue
        if error is None:
            call.done.set_result(None)
        else:
            call.done.set_exception(error)

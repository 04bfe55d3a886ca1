"""The reconciliation loop shared by all orchestration components: watch, plan, write.

    commit --> pending keys --plan()--> groups of changes --one transaction--> store
                    ^                                            |
                    +------ write conflict, or timer expired ----+

A subclass maps events to keys (`list_affected_keys`), and plans each key's changes from the current
tables. `plan` must not write to the store, can be called at any time, and returns nothing if no
change is needed. A new leader plans all keys (`list_initial_keys`), so no state passes between
leaders.

Each group of changes is atomic, and several groups share a transaction. On a conflict, the groups
are written individually and the conflicting keys are planned again. Lower ranks are planned and
written first. Keys of the same rank must not touch the same objects. `release_reservations`
releases anything that `plan` reserved, such as an address.
"""

import asyncio
import heapq
import logging
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Hashable, Iterable, Sequence
from typing import Generic, TypeVar

from sampan.errors import SampanError, Unavailable
from sampan.lib import log
from sampan.lib.concurrency.clock import CLOCK_CHECK_NS, Clock
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.units import NANOS
from sampan.swarm.store.interface import (
    Change,
    ObjectMissing,
    OutOfDate,
    Store,
    StoreCommit,
    StoreEvent,
)

MAX_BATCH_CHANGES = 256  # per transaction; far below etcd's operation and size limits
CONFLICT_RETRY_NS = 20_000_000  # lets the replica see the conflicting write
UNAVAILABLE_RETRY_NS = NANOS
ERROR_RETRY_NS = 10 * NANOS

Key = TypeVar("Key", bound=Hashable)
ChangeGroup = Sequence[Change]

logger = logging.getLogger(__name__)


class Reconciler(ABC, Generic[Key]):
    """The base of all orchestration loops.

    `run` returns when it is cancelled or the store closes.
    """

    def __init__(self, store: Store, clock: Clock) -> None:
        self.store = store
        self.tables = store.tables
        self.clock = clock
        self.planned_count = 0  # number of keys planned, for performance measurements
        self._failing_since_ns = 0  # start of the current run of failed writes, or 0
        self._pending: dict[Key, None] = {}
        self._due: list[tuple[int, int, Key]] = []  # by the monotonic clock
        self._due_ns_by_key: dict[Key, int] = {}
        self._sequence = 0
        self._wake = asyncio.Event()

    @abstractmethod
    def list_initial_keys(self) -> Iterable[Key]:
        """Return all keys that may need changes; called before the first event of each run."""

    @abstractmethod
    def list_affected_keys(self, event: StoreEvent) -> Iterable[Key]:
        """Return the keys that an event affects."""

    @abstractmethod
    def plan(self, key: Key) -> Iterable[ChangeGroup]:
        """Return the changes that a key needs now, in groups that are each written atomically."""

    def get_rank(self, key: Key) -> int:
        """Return the key's rank; lower ranks are planned and written first."""
        return 0

    def release_reservations(self, group: ChangeGroup) -> None:
        """Undo what `plan` reserved for a group that has not been written."""
        return

    @property
    def stalled_ns(self) -> int:
        """Return how long all writes have been failing, or 0."""
        return self.clock.monotonic_ns() - self._failing_since_ns if self._failing_since_ns else 0

    def enqueue(self, key: Key) -> None:
        """Plan this key soon."""
        self._pending[key] = None
        self._wake.set()

    def enqueue_at(self, key: Key, time_ns: int) -> None:
        """Plan this key at a wall-clock time, but within a minute in case the clock changes."""
        self.enqueue_after(key, min(time_ns - self.clock.now_ns(), CLOCK_CHECK_NS))

    def enqueue_after(self, key: Key, delay_ns: int) -> None:
        """Plan this key after the delay, unless it is due sooner; `plan` must then requeue it."""
        due_ns = self.clock.monotonic_ns() + delay_ns
        if key not in self._due_ns_by_key or due_ns < self._due_ns_by_key[key]:
            self._due_ns_by_key[key] = due_ns
            self._sequence += 1
            heapq.heappush(self._due, (due_ns, self._sequence, key))
            self._wake.set()

    async def run(self) -> None:
        """Reconcile the initial keys, then follow commits until cancelled or the store closes."""
        with self.store.watch() as commits:
            self._pending = {}
            self._due = []
            self._due_ns_by_key = {}
            for key in self.list_initial_keys():
                self.enqueue(key)
            async with background_tasks() as group:
                group.create_task(self._process_queue())
                await self._watch_commits(commits)

    async def _watch_commits(self, commits: AsyncIterator[StoreCommit]) -> None:
        """Queue the keys that each event of the store's commits affects."""
        async for commit in commits:
            for event in commit.events:
                for key in self.list_affected_keys(event):
                    self.enqueue(key)

    async def _process_queue(self) -> None:
        """Plan and write the pending keys as they come or fall due, until cancelled."""
        while True:
            self._wake.clear()
            self._collect_due()
            if self._pending:
                keys, self._pending = self._pending, {}
                await self._reconcile(keys)
            else:
                await self._wait()

    def _collect_due(self) -> None:
        """Move the delayed keys that are due to the pending keys."""
        now_ns = self.clock.monotonic_ns()
        while self._due and self._due[0][0] <= now_ns:
            due_ns, _, key = heapq.heappop(self._due)
            if self._due_ns_by_key.get(key) == due_ns:
                del self._due_ns_by_key[key]
                self._pending[key] = None

    async def _wait(self) -> None:
        """Wait until a key is queued or the next delayed one is due."""
        async with background_tasks() as group:
            if self._due:
                group.create_task(self._wake_at(self._due[0][0]))
            await self._wake.wait()

    async def _wake_at(self, due_ns: int) -> None:
        await self.clock.sleep(due_ns - self.clock.monotonic_ns())
        self._wake.set()

    async def _reconcile(self, keys: Iterable[Key]) -> None:
        """Plan the keys in the order of their ranks, and write the changes in batches."""
        by_rank: dict[int, list[Key]] = {}
        for key in keys:
            by_rank.setdefault(self.get_rank(key), []).append(key)
        for rank in sorted(by_rank):
            batch: list[tuple[Key, ChangeGroup]] = []
            size = 0
            for key in by_rank[rank]:
                for group in self._plan_safely(key):
                    if size and size + len(group) > min(MAX_BATCH_CHANGES, self.store.max_changes):
                        await self._write(batch)
                        batch = []
                        size = 0
                    batch.append((key, group))
                    size += len(group)
            await self._write(batch)

    def _plan_safely(self, key: Key) -> list[ChangeGroup]:
        """Return the key's non-empty change groups, and increment `planned_count`.

        If planning raises, logs the exception, requeues the key in 10 s and returns [].
        """
        self.planned_count += 1
        try:
            return [group for group in self.plan(key) if group]
        except Exception:  # one bad object must not block all others
            logger.exception(log.fields("plan failed", part=type(self).__name__, key=key))
            self.enqueue_after(key, ERROR_RETRY_NS)
            return []

    async def _write(self, batch: Sequence[tuple[Key, ChangeGroup]]) -> None:
        """Apply the batch in one transaction, or singly after a conflict; retry failures later.

        Failed groups have their reservations released and their keys requeued. Errors other than
        conflicts and Unavailable are logged, and do not count towards `stalled_ns`.
        """
        if not batch:
            self._failing_since_ns = 0
            return
        self._failing_since_ns = self._failing_since_ns or self.clock.monotonic_ns()
        try:
            await self.store.apply(*[change for _, group in batch for change in group])
        except (OutOfDate, ObjectMissing):
            if len(batch) == 1:
                self._retry(batch, CONFLICT_RETRY_NS)
                return
            for plan in batch:
                await self._write([plan])
            return
        except Unavailable:
            self._retry(batch, UNAVAILABLE_RETRY_NS)
            return
        except SampanError as error:
            name = type(self).__name__
            logger.warning(log.fields("write failed", part=name, error=error.message))
            self._retry(batch, ERROR_RETRY_NS)
        self._failing_since_ns = 0

    def _retry(self, batch: Sequence[tuple[Key, ChangeGroup]], delay_ns: int) -> None:
        """Undo each group's reservations, and plan its key again after the delay."""
        for key, group in batch:
            self.release_reservations(group)
            self.enqueue_after(key, delay_ns)

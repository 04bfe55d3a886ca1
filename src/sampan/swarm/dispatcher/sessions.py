"""One node's session with this manager: an ordered stream of messages.

    open -> Welcome, NodeUpdate, ManagerAddresses, Assigned (complete) -> changes, Alive, logs ...
         -> ManagerShutdown (the manager stops) | ended (replaced, expired, node removed)

`since_ns` identifies the session in the store (`Node.status.since_ns`). A manager that finds a
different value knows that the node has moved, and leaves its status unchanged.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator

from sampan.errors import NotFound
from sampan.lib.concurrency.clock import Clock
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.assignments import Assignments
from sampan.swarm.messages import (
    Barrier,
    Keepalive,
    ManagerAddresses,
    ManagerMessage,
    ManagerShutdown,
    NodeUpdate,
    Welcome,
)

BATCH_DELAY_NS = NANOS // 50  # changes within this time are sent together
MAX_MISSED_HEARTBEATS = 3  # then the session expires
KEEPALIVE_NS = 5 * NANOS


async def measure_stall_ns(clock: Clock, duration_ns: int) -> int:
    """Sleep, and return the excess time, such as that of a suspended machine.

    No heartbeats could be received during a stall, so it does not count against nodes.
    """
    due_ns = clock.monotonic_ns() + duration_ns
    await clock.sleep(duration_ns)
    return clock.monotonic_ns() - due_ns


class NoSuchSession(NotFound):
    def __init__(self) -> None:
        super().__init__("node session is invalid")


class NodeSession:
    def __init__(
        self,
        *,
        identifier: str,
        node_id: str,
        since_ns: int,
        period_ns: int,
        assignments: Assignments,
        clock: Clock,
        supports_barriers: bool = False,
    ) -> None:
        self.id = identifier
        self.node_id = node_id
        self.since_ns = since_ns
        self.period_ns = period_ns
        self.expires_ns = 0  # by the monotonic clock
        self.stream_closed = asyncio.Event()  # its stream has ended
        self._assignments = assignments
        self._clock = clock
        self._queue: deque[ManagerMessage] = deque()
        self._stale = False
        self.ended = False
        self._supports_barriers = supports_barriers
        # The latest barrier numbers.
        self._requested_barrier = self._sent_barrier = self._acked_barrier = 0
        self._wakeup = asyncio.Event()
        self.touch()

    def touch(self) -> None:
        """Extend the session by three heartbeat periods."""
        self.expires_ns = self._clock.monotonic_ns() + MAX_MISSED_HEARTBEATS * self.period_ns

    def send(self, message: ManagerMessage) -> None:
        """Queue a message for the node without waiting."""
        self._queue.append(message)
        self._wakeup.set()

    def mark_stale(self) -> None:
        """Record that the node's assignments may have changed."""
        self._stale = True
        self._wakeup.set()

    def request_barrier(self) -> int:
        """Queue a barrier after all pending messages, and return its number.

        A barrier that isn't sent yet is reused. Returns 0 if the node doesn't support barriers.
        """
        if self._supports_barriers and self._requested_barrier == self._sent_barrier:
            self._requested_barrier += 1
            self._wakeup.set()
        return self._requested_barrier

    def ack_barrier(self, number: int) -> None:
        """Record that the node has applied all messages before the barrier `number`."""
        self._acked_barrier = max(self._acked_barrier, number)

    def has_acked_barrier(self, number: int) -> bool:
        """Return whether the node acknowledged the barrier, is gone, or has no barrier support."""
        return self.ended or self._acked_barrier >= number

    def end(self) -> None:
        """Mark the session as ended, and wake its stream so that it finishes."""
        self.ended = True
        self._wakeup.set()

    async def stream(
        self, node: NodeUpdate, managers: ManagerAddresses
    ) -> AsyncGenerator[ManagerMessage, None]:
        """Yield the session's messages until it ends or `ManagerShutdown` is sent. Call it once.

        Starts with `Welcome`, `node`, `managers` and the complete assignment. Then come queued
        messages, batched assignment changes, barriers and keepalives. On exit, sets `ended` and
        `stream_closed`.
        """
        try:
            yield Welcome(session=self.id, period_ns=self.period_ns)
            yield node
            yield managers
            yield self._assignments.take_all()
            while not self.ended:
                await self._wait_for_work()
                while self._queue:
                    message = self._queue.popleft()
                    yield message
                    if isinstance(message, ManagerShutdown):
                        return
                changes = None
                if self._stale and not self.ended:
                    await self._clock.sleep(BATCH_DELAY_NS)
                    self._stale = False
                    changes = self._assignments.take_changes()
                # Update `_sent_barrier` before yielding: a request that arrives meanwhile may cover
                # newer changes and needs its own barrier.
                previous, self._sent_barrier = self._sent_barrier, self._requested_barrier
                if changes is not None:
                    yield changes
                if self._sent_barrier > previous:
                    yield Barrier(number=self._sent_barrier)
        finally:
            self.ended = True
            self.stream_closed.set()

    async def _wait_for_work(self) -> None:
        """Wait for something to send; queue a keepalive if nothing comes in time."""
        has_barrier = self._requested_barrier > self._sent_barrier
        if not (self._queue or self._stale or has_barrier or self.ended):
            self._wakeup.clear()
            try:
                async with asyncio.timeout(min(self.period_ns, KEEPALIVE_NS) / NANOS):
                    await self._wakeup.wait()
            except TimeoutError:
                self._queue.append(Keepalive())

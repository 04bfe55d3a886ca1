"""One node's session with this manager: an ordered stream of messages.

    open -> Welcome, NodeUpdate, Managers, Assigned (complete) -> changes, log requests, Alive ...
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
    Alive,
    Barrier,
    Down,
    ManagerAddresses,
    ManagerShutdown,
    NodeUpdate,
    Welcome,
)

GATHER_NS = NANOS // 50  # changes within this time are sent together
MISSED = 3  # heartbeats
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
        barriers: bool = False,
    ) -> None:
        self.id = identifier
        self.node_id = node_id
        self.since_ns = since_ns
        self.period_ns = period_ns
        self.expires_ns = 0  # by the monotonic clock
        self.gone = asyncio.Event()  # its stream has ended
        self._assignments = assignments
        self._clock = clock
        self._queue: deque[Down] = deque()
        self._stale = False
        self.ended = False
        self._answers = barriers
        self._barriers = self._sent = self._passed = 0  # the latest barrier numbers
        self._wake = asyncio.Event()
        self.touch()

    def touch(self) -> None:
        """Extend the session by three heartbeat periods."""
        self.expires_ns = self._clock.monotonic_ns() + MISSED * self.period_ns

    def send(self, message: Down) -> None:
        """Queue a message for the node without waiting."""
        self._queue.append(message)
        self._wake.set()

    def outdated(self) -> None:
        """Record that the node's assignments may have changed."""
        self._stale = True
        self._wake.set()

    def ask_barrier(self) -> int:
        """Queue a barrier after all pending messages, and return its number."""
        if self._answers and self._barriers == self._sent:
            self._barriers += 1
            self._wake.set()
        return self._barriers

    def pass_barrier(self, number: int) -> None:
        """Record that the node has applied all messages before the barrier `number`."""
        self._passed = max(self._passed, number)

    def has_passed(self, number: int) -> bool:
        """Return whether the node passed the barrier, is gone, or does not support barriers."""
        return self.ended or self._passed >= number

    def end(self) -> None:
        self.ended = True
        self._wake.set()

    async def stream(
        self, node: NodeUpdate, managers: ManagerAddresses
    ) -> AsyncGenerator[Down, None]:
        """Yield the session's messages until it ends. Call it once."""
        try:
            yield Welcome(session=self.id, period_ns=self.period_ns)
            yield node
            yield managers
            yield self._assignments.take_all()
            while not self.ended:
                await self._wait_for_news()
                while self._queue:
                    message = self._queue.popleft()
                    yield message
                    if isinstance(message, ManagerShutdown):
                        return
                changes = None
                if self._stale and not self.ended:
                    await self._clock.sleep(GATHER_NS)
                    self._stale = False
                    changes = self._assignments.take_changes()
                # Update `_sent` before yielding: a request that arrives meanwhile may cover newer
                # changes and needs its own barrier.
                before, self._sent = self._sent, self._barriers
                if changes is not None:
                    yield changes
                if self._sent > before:
                    yield Barrier(number=self._sent)
        finally:
            self.ended = True
            self.gone.set()

    async def _wait_for_news(self) -> None:
        """Wait for something to send; queue a keepalive if nothing comes in time."""
        asked = self._barriers > self._sent
        if not (self._queue or self._stale or asked or self.ended):
            self._wake.clear()
            try:
                async with asyncio.timeout(min(self.period_ns, KEEPALIVE_NS) / NANOS):
                    await self._wake.wait()
            except TimeoutError:
                self._queue.append(Alive())

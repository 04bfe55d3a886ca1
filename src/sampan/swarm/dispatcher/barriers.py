"""Barriers confirm that no node routes to a task any more, so that the task may stop.

Nodes remove a task from DNS, virtual IPs and the routing mesh at different speeds. At the request
of the task's node, every manager sends its nodes a `Barrier` after the update. The request
completes when all nodes have acknowledged, or after `BARRIER_TIMEOUT_NS`.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Protocol

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.sessions import NodeSession

BARRIER_TIMEOUT_NS = 3 * NANOS
POLL_INTERVAL_NS = NANOS // 50


class RemoteBarriers(Protocol):
    """The barriers of another manager, for the nodes that have their sessions there."""

    async def wait_applied(self, revision: int) -> None: ...


class Barriers(BaseComponent, kw_only=True):
    """Waits for nodes to apply changes. `seen_revision` is the last revision that sessions saw."""

    sessions: Callable[[], Iterable[NodeSession]]
    seen_revision: Callable[[], int]
    other_managers: Callable[[], Sequence[RemoteBarriers]]
    clock: Clock

    async def wait_applied_everywhere(self, revision: int) -> None:
        """Wait until all nodes have applied this revision; a timeout is not an error."""
        others = [self._wait_for_manager(other, revision) for other in self.other_managers()]
        await asyncio.gather(self.wait_applied(revision), *others)

    async def _wait_for_manager(self, other: RemoteBarriers, revision: int) -> None:
        """Wait until another manager's nodes have applied `revision`; ignore its failure."""
        with suppress(SampanError):
            await other.wait_applied(revision)

    async def wait_applied(self, revision: int) -> None:
        """Wait until this manager's nodes have applied this revision.

        Waits for the dispatcher to see it, then sends each session a barrier. Returns silently
        after `BARRIER_TIMEOUT_NS`.
        """
        deadline_ns = self.clock.monotonic_ns() + BARRIER_TIMEOUT_NS
        while self.seen_revision() < revision:
            if self.clock.monotonic_ns() >= deadline_ns:
                return
            await self.clock.sleep(POLL_INTERVAL_NS)
        barriers = [(session, session.request_barrier()) for session in self.sessions()]
        while any(not session.has_acked_barrier(number) for session, number in barriers):
            if self.clock.monotonic_ns() >= deadline_ns:
                return
            await self.clock.sleep(POLL_INTERVAL_NS)

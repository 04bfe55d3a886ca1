"""Barriers: they tell when no node routes to a task any more, so that the task may stop.

All nodes are told at the same moment that a task has left names, virtual addresses and the mesh,
but one may need longer than another to carry it out. So the task's node asks its manager, which
sends a `Barrier` after the news to each of its nodes, has the other managers do the same, and
answers when all have passed theirs. Nobody is waited for longer than `PATIENCE_NS`.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Protocol

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.structs import Collaborator
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.sessions import NodeSession

PATIENCE_NS = 3 * NANOS
POLL_NS = NANOS // 50


class OtherNodes(Protocol):
    """Another manager, for the nodes in session there."""

    async def settle(self, revision: int) -> None: ...


class Barriers(Collaborator, kw_only=True):
    """Waits for nodes to apply changes. `followed` returns the last revision that sessions saw."""

    sessions: Callable[[], Iterable[NodeSession]]
    followed: Callable[[], int]
    others: Callable[[], Sequence[OtherNodes]]
    clock: Clock

    async def settle_everywhere(self, revision: int) -> None:
        """Wait until all nodes have applied this revision, or take too long."""
        others = [self._ask_manager(other, revision) for other in self.others()]
        await asyncio.gather(self.settle(revision), *others)

    async def _ask_manager(self, other: OtherNodes, revision: int) -> None:
        """Wait until another manager's nodes have applied `revision`; ignore its failure."""
        with suppress(SampanError):
            await other.settle(revision)

    async def settle(self, revision: int) -> None:
        """Wait until this manager's nodes have applied this revision, at most PATIENCE_NS."""
        give_up_ns = self.clock.monotonic_ns() + PATIENCE_NS
        while self.followed() < revision:
            if self.clock.monotonic_ns() >= give_up_ns:
                return
            await self.clock.sleep(POLL_NS)
        barriers = [(session, session.ask_barrier()) for session in self.sessions()]
        while any(not session.has_passed(number) for session, number in barriers):
            if self.clock.monotonic_ns() >= give_up_ns:
                return
            await self.clock.sleep(POLL_NS)

"""Marks nodes without a session as down. Runs on the leader.

Each manager expires its own sessions (dispatcher.py), but a dead manager cannot. The leader
therefore polls all managers every heartbeat period. A ready node that has had no session on any
manager for three periods plus `GRACE_NS` is down. A new leader restarts the count.
"""

import asyncio
import logging
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.dispatcher import get_heartbeat_period_ns
from sampan.swarm.dispatcher.registration import Registrar
from sampan.swarm.dispatcher.sessions import MAX_MISSED_HEARTBEATS, measure_stall_ns
from sampan.swarm.model import Node
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import Store

log = logging.getLogger(__name__)

GRACE_NS = 2 * NANOS


class SessionSource(Protocol):
    """A manager that may have nodes in session."""

    async def list_sessions(self) -> Mapping[str, int]:
        """Return each session's `since_ns` by node id. Raises Unavailable."""
        ...


class LivenessMonitor:
    """Declares nodes without a session down. `managers` includes this manager."""

    def __init__(
        self, store: Store, clock: Clock, managers: Callable[[], Sequence[SessionSource]]
    ) -> None:
        self._store = store
        self._clock = clock
        self._managers = managers
        self._registrar = Registrar(store, clock)
        self._seen_ns: dict[tuple[str, int], int] = {}  # by node id and session

    async def run(self) -> None:
        """Check sessions every period until cancelled, discounting stalls of this process."""
        while True:
            period_ns = get_heartbeat_period_ns(self._store.tables)
            await self._check_nodes(period_ns)
            stall_ns = await measure_stall_ns(self._clock, period_ns)
            self._seen_ns = {key: seen_ns + stall_ns for key, seen_ns in self._seen_ns.items()}

    async def _check_nodes(self, period_ns: int) -> None:
        """Fetch all managers' sessions, and mark nodes as down that had none for too long.

        The limit is `MAX_MISSED_HEARTBEATS` periods plus `GRACE_NS`, counted from the first check
        at the earliest. Nodes that are down or unknown are skipped.
        """
        requests = [self._fetch_sessions(manager, period_ns) for manager in self._managers()]
        sessions = {
            session for response in await asyncio.gather(*requests) for session in response.items()
        }
        now_ns = self._clock.monotonic_ns()
        ready = {
            (node.id, node.status.since_ns): node
            for node in self._store.tables.all(Node)
            if node.status.state not in {NodeState.DOWN, NodeState.UNKNOWN}
        }
        self._seen_ns = {
            key: now_ns if key in sessions else self._seen_ns.get(key, now_ns) for key in ready
        }
        for key, node in ready.items():
            if now_ns - self._seen_ns[key] > MAX_MISSED_HEARTBEATS * period_ns + GRACE_NS:
                await self._mark_down(node)

    async def _fetch_sessions(self, manager: SessionSource, period_ns: int) -> Mapping[str, int]:
        """Return a manager's sessions; {} if it fails or doesn't respond within the period."""
        try:
            async with asyncio.timeout(period_ns / NANOS):
                return await manager.list_sessions()
        except (SampanError, TimeoutError) as error:
            log.info(fields("liveness.no_answer", why=error))
            return {}

    async def _mark_down(self, node: Node) -> None:
        """Mark the node as down and log a warning; a SampanError is only logged."""
        try:
            await self._registrar.mark_down(node.id, node.status.since_ns)
        except SampanError as error:
            log.warning(fields("liveness.not_marked", node=node.id, why=error.message))
        else:
            log.warning(fields("liveness.no_session", node=node.id))

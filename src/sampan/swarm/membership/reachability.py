"""Tracks which managers answer: each manager pings the others every second or two.

Used by `docker node ls`, and to decide whether a manager can leave without losing the quorum.
"""

import asyncio
from collections.abc import Mapping

from sampan.errors import SampanError
from sampan.swarm.membership.documents import PING
from sampan.swarm.model import Node
from sampan.swarm.peer.client import PeerClient
from sampan.swarm.store.interface import Store

PING_INTERVAL_S = 1.5


class ReachabilityMonitor:
    """Pings the other managers. This node, and managers not pinged yet, count as reachable."""

    def __init__(self, store: Store, client: PeerClient, node_id: str) -> None:
        self._store = store
        self._client = client
        self._node_id = node_id
        self._unreachable: set[str] = set()

    async def run(self) -> None:
        """Ping the other managers periodically and record the results, until cancelled."""
        while True:
            others = {
                node.id: node.manager.addr
                for node in self._store.tables.all(Node)
                if node.manager is not None and node.id != self._node_id
            }
            outcomes = await asyncio.gather(*(self._ping(address) for address in others.values()))
            self._unreachable = {
                node_id
                for node_id, is_reachable in zip(others, outcomes, strict=True)
                if not is_reachable
            }
            if len(self.map_reachable()) == 1:
                with self._store.watch() as commits:  # another manager can't join without a write
                    await anext(commits, None)
            await asyncio.sleep(PING_INTERVAL_S)

    async def _ping(self, address: str) -> bool:
        """Return whether the manager answers a ping without an error."""
        try:
            await self._client.call(address, PING, None)
        except SampanError:  # any error means that it isn't a working manager
            return False
        return True

    def map_reachable(self) -> Mapping[str, bool]:
        """Return whether each manager is reachable, by node id."""
        return {
            node.id: node.id not in self._unreachable
            for node in self._store.tables.all(Node)
            if node.manager is not None
        }

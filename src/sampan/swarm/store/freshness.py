"""Finds the revision at which a replica has every confirmed write.

Each transaction writes an idempotency key (idempotency_keys.py), so a quorum read of those keys
covers all earlier writes. Callers that arrived before a request was sent share its result. Without
a quorum, nothing newer can be confirmed: the replica is used as is, and requests stop for
`SILENCE_S`.
"""

import asyncio

from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdRefused,
    EtcdSilent,
    select_prefix,
)

PATIENCE_S = 2.0  # an election takes less
SILENCE_S = 10.0


class Freshness:
    def __init__(self, client: EtcdClient, prefix: str) -> None:
        self._client = client
        self._lanes = f"{prefix}lane/"
        self._lock = asyncio.Lock()
        self._asked = 0  # number of requests sent
        self._answered = 0  # the last completed request; a caller may be cancelled
        self._revision = 0  # the last result
        self._silent_until = 0.0

    async def revision(self) -> int:
        """Return the revision of the newest confirmed transaction, or 0 without a quorum."""
        asked = self._asked
        async with self._lock:
            if self._answered > asked:  # a request started and completed during the wait
                return self._revision
            self._asked += 1
            self._revision = await self._ask()
            self._answered = self._asked
            return self._revision

    async def _ask(self) -> int:
        """Return the revision of any manager's latest write; 0 on failure and during backoff."""
        loop = asyncio.get_running_loop()
        if loop.time() < self._silent_until:
            return 0
        query = select_prefix(self._lanes) | {"keys_only": True}
        try:
            answer = await self._client.call("/v3/kv/range", query, timeout_s=PATIENCE_S)
        except (EtcdSilent, EtcdRefused):
            self._silent_until = loop.time() + SILENCE_S
            return 0
        return max((int(lane["mod_revision"]) for lane in answer.get("kvs", ())), default=0)

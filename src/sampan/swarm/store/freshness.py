"""Finds the revision at which a replica has every confirmed write.

Each transaction writes an idempotency key (idempotency_keys.py), so a quorum read of those keys
covers all earlier writes. Callers that arrived before a request was sent share its result. Without
a quorum, nothing newer can be confirmed: the replica is used as is, and requests stop for
`BACKOFF_S`.
"""

import asyncio

from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdRejected,
    EtcdUnavailable,
    select_prefix,
)

READ_TIMEOUT_S = 2.0  # an election takes less
BACKOFF_S = 10.0


class RevisionReader:
    def __init__(self, client: EtcdClient, prefix: str) -> None:
        self._client = client
        self._key_prefix = f"{prefix}lane/"
        self._lock = asyncio.Lock()
        self._started_count = 0  # number of requests sent
        self._completed_count = 0  # the last completed request; a caller may be cancelled
        self._revision = 0  # the last result
        self._backoff_until = 0.0

    async def fetch_revision(self) -> int:
        """Return the revision of the newest confirmed transaction, or 0 without a quorum."""
        started_count = self._started_count
        async with self._lock:
            # A request started and completed during the wait.
            if self._completed_count > started_count:
                return self._revision
            self._started_count += 1
            self._revision = await self._query_etcd()
            self._completed_count = self._started_count
            return self._revision

    async def _query_etcd(self) -> int:
        """Return the revision of any manager's latest write; 0 on failure and during backoff."""
        loop = asyncio.get_running_loop()
        if loop.time() < self._backoff_until:
            return 0
        query = select_prefix(self._key_prefix) | {"keys_only": True}
        try:
            response = await self._client.call("/v3/kv/range", query, timeout_s=READ_TIMEOUT_S)
        except (EtcdUnavailable, EtcdRejected):
            self._backoff_until = loop.time() + BACKOFF_S
            return 0
        return max((int(entry["mod_revision"]) for entry in response.get("kvs", ())), default=0)

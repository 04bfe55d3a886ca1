"""Leader election in an external etcd, using a key bound to a lease.

    <prefix>leader   the id of the manager that leads, bound to its lease

    no lease --grant--> waiting --create, if there's no such key--> leading
       ^                   |                                           |
       +---- lease gone ---+---------- lease gone, time run out -------+

`fetch_status` renews the lease after a third of its TTL. It campaigns only if there is no leader,
so a leader continues even when a full etcd rejects writes. A manager counts the TTL from before its
last renewal request, so it steps down before etcd can elect another. Until then, it tolerates lost
responses.

`Election` replaces `members.Members`. Managers are not members of the external etcd: their member
id is their node id, and promotion and removal do not involve etcd.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress

from sampan.swarm.etcd.client import (
    EtcdClient,
    EtcdJson,
    EtcdRejected,
    EtcdUnavailable,
    decode_base64,
    make_put_if_absent,
)
from sampan.swarm.etcd.members import EtcdMember, EtcdStatus, LastManager

TTL_S = 3  # etcd grants at least 1.5 times its election timeout
CAMPAIGN_DELAY_S = 2.0  # campaign delay after handing over leadership


def _read_loop_time() -> float:
    return asyncio.get_running_loop().time()


class Election:
    """The candidacy of the manager `node_id`. Implements members.EtcdMembership."""

    period_s = 0.3
    grace_s = 0.0  # the lease already acts as the grace period

    def __init__(
        self,
        client: EtcdClient,
        node_id: str,
        prefix: str,
        clock: Callable[[], float] = _read_loop_time,
    ) -> None:
        self._client = client
        self._node_id = node_id
        self._key = f"{prefix}leader"
        self._clock = clock
        self._lease = ""  # decimal; "" for none
        self._ttl_s = 0.0
        self._renewed_at = 0.0  # when the lease was last extended, at the earliest
        self._abstain_until = 0.0
        self._last_status: EtcdStatus | None = None
        self._lock = asyncio.Lock()

    async def fetch_status(self, timeout_s: float = 1.0) -> EtcdStatus:
        """Renew the lease, campaign if there is no leader, and return the status.

        Raises EtcdRejected or EtcdUnavailable. A leader with a valid lease gets its last status
        instead of EtcdUnavailable.
        """
        async with self._lock:
            try:
                self._last_status = await self._poll_leader(timeout_s)
            except EtcdUnavailable:
                if (
                    self._last_status is None
                    or not self._last_status.is_leader
                    or not self._has_valid_lease
                ):
                    self._last_status = None
                    raise
            return self._last_status

    async def list(self) -> tuple[EtcdMember, ...]:
        """Return no members, because managers aren't members of an external etcd."""
        return ()

    async def remove(self, member_id: str) -> None:
        """Do nothing: managers are not members of an external etcd."""

    def check_removal(self, reachable: Mapping[str, bool], leaving: str) -> None:
        """Raise LastManager if no other manager would remain."""
        if not reachable.keys() - {leaving}:
            raise LastManager

    async def transfer_leadership(self, member_id: str) -> None:
        """Resign and delay campaigning, so that another manager wins. `member_id` is ignored."""
        self._abstain_until = self._clock() + CAMPAIGN_DELAY_S
        await self.resign()

    async def resign(self) -> None:
        """Revoke the lease, so that other managers need not wait for it to expire. Best effort."""
        async with self._lock:
            lease, self._lease, self._last_status = self._lease, "", None
            if lease:
                with suppress(EtcdUnavailable, EtcdRejected):
                    await self._client.call("/v3/lease/revoke", {"ID": lease}, timeout_s=1.0)

    @property
    def _has_valid_lease(self) -> bool:
        """Return whether the lease can't have expired yet."""
        return bool(self._lease) and self._clock() < self._renewed_at + self._ttl_s

    async def _poll_leader(self, timeout_s: float) -> EtcdStatus:
        """Renew the lease if due, and find the leader, campaigning if there is none.

        Does not campaign while abstaining. Reports no leader if our own lease may have expired.
        """
        if not self._has_valid_lease or self._clock() > self._renewed_at + self._ttl_s / 3:
            await self._ensure_lease(timeout_s)
        # Read first where possible: a campaign is a write, which a full etcd rejects.
        has_leader = self._last_status is not None and bool(self._last_status.leader)
        campaign = make_put_if_absent(self._key, self._node_id, lease=self._lease)
        transactions = (
            [{"success": campaign["failure"]}] if has_leader or self._is_abstaining else []
        )
        if not self._is_abstaining:
            transactions.append(campaign)
        leader = ""
        while not leader and transactions:
            limit_s = self._limit_timeout(timeout_s)
            response = await self._client.call("/v3/kv/txn", transactions.pop(0), timeout_s=limit_s)
            result = response["responses"][0]
            leader = (
                self._node_id
                if "response_put" in result
                else self._read_leader(result["response_range"])
            )
        if leader == self._node_id and not self._has_valid_lease:
            leader = ""  # the lease may have expired during the call
        return EtcdStatus(member=self._node_id, leader=leader)

    def _limit_timeout(self, timeout_s: float) -> float:
        """Shorten a timeout to the lease's remaining time, at least 10 ms, to notice its expiry."""
        remaining_s = self._renewed_at + self._ttl_s - self._clock()
        return max(min(timeout_s, remaining_s), 0.01)

    @property
    def _is_abstaining(self) -> bool:
        """Return whether this manager is staying out of elections for now."""
        return self._clock() < self._abstain_until

    def _read_leader(self, response: EtcdJson) -> str:
        """Return the leader's id, or "" if there is none or the key has our previous lease."""
        for value in response.get("kvs", []):
            holder = decode_base64(value["value"]).decode()
            if holder != self._node_id or value.get("lease") == self._lease:
                return holder
        return ""

    async def _ensure_lease(self, timeout_s: float) -> None:
        """Keep this manager's lease alive, or get a new one if it has expired."""
        limit_s = self._limit_timeout(timeout_s) if self._has_valid_lease else timeout_s
        if self._lease and not await self._keep_alive(limit_s):
            self._lease = ""
        if not self._lease:
            now = self._clock()
            request: EtcdJson = {"TTL": str(TTL_S)}
            response = await self._client.call("/v3/lease/grant", request, timeout_s=timeout_s)
            self._lease = response["ID"]
            self._ttl_s = float(response["TTL"])
            self._renewed_at = now

    async def _keep_alive(self, timeout_s: float) -> bool:
        """Renew the lease, and return whether it still existed. Raises EtcdUnavailable."""
        now = self._clock()
        body: EtcdJson = {"ID": self._lease}
        response = await self._client.call("/v3/lease/keepalive", body, timeout_s=timeout_s)
        if "result" not in response:  # a stream's errors come with status 200
            raise EtcdUnavailable("the lease isn't kept alive")
        ttl_s = float(response["result"].get("TTL", 0))
        if ttl_s > 0:
            self._renewed_at = now
            self._ttl_s = ttl_s
        return ttl_s > 0

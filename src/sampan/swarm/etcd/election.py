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
    Answer,
    EtcdClient,
    EtcdRefused,
    EtcdSilent,
    decode_base64,
    make_claim,
)
from sampan.swarm.etcd.members import EtcdMember, EtcdStatus, LastManager

TTL_S = 3  # etcd grants at least 1.5 times its election timeout
STAND_BACK_S = 2.0  # campaign delay after handing over leadership


def _read_loop_time() -> float:
    return asyncio.get_running_loop().time()


class Election:
    """The candidacy of the manager `node_id`. Implements members.EtcdMembership."""

    period_s, grace_s = 0.3, 0.0  # the lease already acts as the grace period

    def __init__(
        self,
        client: EtcdClient,
        own: str,
        prefix: str,
        clock: Callable[[], float] = _read_loop_time,
    ) -> None:
        self._client = client
        self._own = own
        self._key = f"{prefix}leader"
        self._clock = clock
        self._lease = ""  # decimal; "" for none
        self._ttl_s = 0.0
        self._asked_at = 0.0  # when the lease was last extended, at the earliest
        self._stands_back_until = 0.0
        self._last: EtcdStatus | None = None
        self._turn = asyncio.Lock()

    async def status(self, timeout_s: float = 1.0) -> EtcdStatus:
        """Renew the lease, campaign if there is no leader, and return the status.

        Raises EtcdRefused or EtcdSilent. A leader with a valid lease gets its last status instead
        of EtcdSilent.
        """
        async with self._turn:
            try:
                self._last = await self._ask_status(timeout_s)
            except EtcdSilent:
                if self._last is None or not self._last.leads or not self._holds:
                    self._last = None
                    raise
            return self._last

    async def list(self) -> tuple[EtcdMember, ...]:
        """Return no members, because managers aren't members of an external etcd."""
        return ()

    async def remove(self, member_id: str) -> None:
        """Do nothing: managers are not members of an external etcd."""

    def check_removal(self, reachable: Mapping[str, bool], leaving: str) -> None:
        """Raise LastManager if no other manager would remain."""
        if not reachable.keys() - {leaving}:
            raise LastManager

    async def hand_over(self, member_id: str) -> None:
        """Resign and delay campaigning, so that another manager wins. `member_id` is ignored."""
        self._stands_back_until = self._clock() + STAND_BACK_S
        await self.resign()

    async def resign(self) -> None:
        """Revoke the lease, so that other managers need not wait for it to expire. Best effort."""
        async with self._turn:
            lease, self._lease, self._last = self._lease, "", None
            if lease:
                with suppress(EtcdSilent, EtcdRefused):
                    await self._client.call("/v3/lease/revoke", {"ID": lease}, timeout_s=1.0)

    @property
    def _holds(self) -> bool:
        """Return whether the lease can't have expired yet."""
        return bool(self._lease) and self._clock() < self._asked_at + self._ttl_s

    async def _ask_status(self, timeout_s: float) -> EtcdStatus:
        """Renew the lease if due, and find the leader, campaigning if there is none."""
        if not self._holds or self._clock() > self._asked_at + self._ttl_s / 3:
            await self._extend(timeout_s)
        # Read first where possible: a campaign is a write, which a full etcd rejects.
        known = self._last is not None and bool(self._last.leader)
        campaign = make_claim(self._key, self._own, lease=self._lease)
        steps = [{"success": campaign["failure"]}] if known or self._stands_back else []
        if not self._stands_back:
            steps.append(campaign)
        leader = ""
        while not leader and steps:
            limit_s = self._limit_timeout(timeout_s)
            answer = await self._client.call("/v3/kv/txn", steps.pop(0), timeout_s=limit_s)
            said = answer["responses"][0]
            leader = (
                self._own if "response_put" in said else self._read_leader(said["response_range"])
            )
        if leader == self._own and not self._holds:
            leader = ""  # the lease may have expired during the call
        return EtcdStatus(member=self._own, leader=leader)

    def _limit_timeout(self, timeout_s: float) -> float:
        """Shorten a timeout to the lease's remaining time, so that its expiry isn't missed."""
        rest_s = self._asked_at + self._ttl_s - self._clock()
        return max(min(timeout_s, rest_s), 0.01)

    @property
    def _stands_back(self) -> bool:
        """Return whether this manager is staying out of elections for now."""
        return self._clock() < self._stands_back_until

    def _read_leader(self, response: Answer) -> str:
        """Return the leader's id, or "" if there is none or the key has our previous lease."""
        for value in response.get("kvs", []):
            holder = decode_base64(value["value"]).decode()
            if holder != self._own or value.get("lease") == self._lease:
                return holder
        return ""

    async def _extend(self, timeout_s: float) -> None:
        """Keep this manager's lease alive, or get a new one if it has expired."""
        limit_s = self._limit_timeout(timeout_s) if self._holds else timeout_s
        if self._lease and not await self._keep_alive(limit_s):
            self._lease = ""
        if not self._lease:
            now = self._clock()
            wanted: Answer = {"TTL": str(TTL_S)}
            answer = await self._client.call("/v3/lease/grant", wanted, timeout_s=timeout_s)
            self._lease, self._ttl_s, self._asked_at = answer["ID"], float(answer["TTL"]), now

    async def _keep_alive(self, timeout_s: float) -> bool:
        """Renew the lease, and return whether it still existed."""
        now = self._clock()
        body: Answer = {"ID": self._lease}
        answer = await self._client.call("/v3/lease/keepalive", body, timeout_s=timeout_s)
        if "result" not in answer:  # a stream's errors come with status 200
            raise EtcdSilent("the lease isn't kept alive")
        ttl_s = float(answer["result"].get("TTL", 0))
        if ttl_s > 0:
            self._asked_at = now
            self._ttl_s = ttl_s
        return ttl_s > 0

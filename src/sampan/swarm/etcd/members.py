"""etcd cluster membership and leadership.

A new member joins as a non-voting learner and is promoted once it has caught up, so joining never
endangers the quorum. Leaving and demotion call `check_removal` first: a majority of the remaining
managers must be reachable.
"""

import asyncio
from collections.abc import Mapping
from typing import Protocol

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.swarm.etcd.client import EtcdClient, EtcdJson, EtcdRejected, EtcdUnavailable
from sampan.swarm.store.interface import NoQuorum

PROMOTION_TIMEOUT_S = 30.0
RETRY_DELAY_S = 0.1


class LastManager(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("attempting to demote the last manager of the swarm")


class LossOfQuorum(InvalidArgument):
    def __init__(self) -> None:
        super().__init__("can't remove member from the raft: this would result in a loss of quorum")


class EtcdMember(Struct, frozen=True):
    """A member of etcd. `id` is hexadecimal; `name` is empty until the member has started."""

    id: str
    name: str
    peer_url: str
    is_learner: bool


class EtcdStatus(Struct, frozen=True):
    """One member's view of the cluster. `leader` is empty while there is none."""

    member: str
    leader: str

    @property
    def is_leader(self) -> bool:
        return bool(self.leader) and self.leader == self.member


def compute_quorum(count: int) -> int:
    return count // 2 + 1


def check_removal(reachable: Mapping[str, bool], leaving: str) -> None:
    """Raise LastManager or LossOfQuorum unless a quorum remains without `leaving`.

    `reachable` must list all managers.
    """
    remaining = {name: is_reachable for name, is_reachable in reachable.items() if name != leaving}
    if not remaining:
        raise LastManager
    if sum(remaining.values()) < compute_quorum(len(remaining)):
        raise LossOfQuorum


class EtcdMembership(Protocol):
    """Leader election and member removal, in the embedded or an external etcd.

    Implemented by `EmbeddedEtcdMembers` and `Election`. `period_s` is the polling interval for
    `fetch_status`.
    """

    @property
    def period_s(self) -> float: ...

    @property
    def grace_s(self) -> float:
        """Return how long a leader continues while the election status is unknown."""

    async def fetch_status(self) -> EtcdStatus: ...

    async def list(self) -> tuple[EtcdMember, ...]: ...

    async def remove(self, member_id: str) -> None: ...

    async def transfer_leadership(self, member_id: str) -> None: ...

    def check_removal(self, reachable: Mapping[str, bool], leaving: str) -> None: ...


class EmbeddedEtcdMembers:
    """The members of the managers' own etcd. Implements EtcdMembership."""

    period_s = 0.1
    grace_s = 5.0

    def __init__(self, client: EtcdClient) -> None:
        self._client = client

    def check_removal(self, reachable: Mapping[str, bool], leaving: str) -> None:
        """Raise LastManager or LossOfQuorum unless a quorum remains without `leaving`."""
        check_removal(reachable, leaving)

    async def fetch_status(self, timeout_s: float = 1.0) -> EtcdStatus:
        """Return the local member's view of the leader. Raises EtcdUnavailable."""
        response = await self._client.call("/v3/maintenance/status", timeout_s=timeout_s)
        return EtcdStatus(
            member=_convert_to_hex(response["header"]["member_id"]),
            leader=_convert_to_hex(response["leader"]) if int(response.get("leader", 0)) else "",
        )

    async def list(self) -> tuple[EtcdMember, ...]:
        """Return the members as the local member knows them. Raises EtcdUnavailable."""
        response = await self._client.call("/v3/cluster/member/list")
        return tuple(_parse_member(member) for member in response["members"])

    async def add_learner(self, peer_url: str) -> EtcdMember:
        """Add and return a learner, or return the member with this URL. Raises NoQuorum."""
        for member in await self.list():
            if member.peer_url == peer_url:
                return member
        body: EtcdJson = {"peerURLs": [peer_url], "isLearner": True}
        return _parse_member((await self._change("/v3/cluster/member/add", body))["member"])

    async def promote(self, member_id: str) -> None:
        """Promote a learner as soon as it has caught up; do nothing for any other id.

        Raises NoQuorum if etcd doesn't answer, or still refuses after `PROMOTION_TIMEOUT_S`.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + PROMOTION_TIMEOUT_S
        while any(member.id == member_id and member.is_learner for member in await self.list()):
            try:
                await self._change(
                    "/v3/cluster/member/promote", {"ID": _convert_to_decimal(member_id)}
                )
            except EtcdRejected as error:
                if loop.time() > deadline:
                    raise NoQuorum from error
                await asyncio.sleep(RETRY_DELAY_S)

    async def remove(self, member_id: str) -> None:
        """Remove a member, if it exists. Raises NoQuorum."""
        if any(member.id == member_id for member in await self.list()):
            await self._change("/v3/cluster/member/remove", {"ID": _convert_to_decimal(member_id)})

    async def update_peer_url(self, member_id: str, peer_url: str) -> None:
        """Change a member's peer URL. Raises NoQuorum."""
        body: EtcdJson = {"ID": _convert_to_decimal(member_id), "peerURLs": [peer_url]}
        await self._change("/v3/cluster/member/update", body)

    async def transfer_leadership(self, member_id: str) -> None:
        """Transfer leadership from the local member to `member_id`. Raises NoQuorum."""
        body: EtcdJson = {"targetID": _convert_to_decimal(member_id)}
        await self._change("/v3/maintenance/transfer-leadership", body)

    async def _change(self, path: str, body: EtcdJson) -> EtcdJson:
        """Send a change of membership to etcd; raise NoQuorum if it doesn't answer."""
        try:
            return await self._client.call(path, body)
        except EtcdUnavailable as error:
            raise NoQuorum from error


def _parse_member(member: EtcdJson) -> EtcdMember:
    return EtcdMember(
        id=_convert_to_hex(member["ID"]),
        name=member.get("name", ""),
        peer_url=next(iter(member.get("peerURLs", [])), ""),
        is_learner=bool(member.get("isLearner")),
    )


def _convert_to_hex(decimal: str) -> str:
    return f"{int(decimal):x}"


def _convert_to_decimal(identifier: str) -> str:
    return str(int(identifier, 16))

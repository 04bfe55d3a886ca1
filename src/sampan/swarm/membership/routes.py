"""The routes about membership that every manager serves; documents.py declares them."""

import asyncio

from aiohttp.web import Response, StreamResponse
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.swarm.etcd.client import EtcdRefused, EtcdSilent
from sampan.swarm.etcd.members import Member, Members
from sampan.swarm.membership import documents
from sampan.swarm.membership.authority import Authority, cluster_of
from sampan.swarm.membership.documents import (
    CertificateRequest,
    Issued,
    ManagerJoin,
    ManagerJoined,
    Membership,
    Nothing,
    Promotion,
)
from sampan.swarm.model import Manager, Node
from sampan.swarm.peer.server import ANYONE, PeerCall, PeerRoute
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import (
    NoQuorum,
    Store,
    update_node,
)

LEFT = "the node has left the swarm"
TURN_S = 20.0  # how long a new manager waits for another one that is just learning


class OtherStore(InvalidArgument):
    """`external`: the swarm's store is, and the caller's wouldn't be; or the other way round."""

    def __init__(self, *, external: bool) -> None:
        super().__init__(
            "this swarm's managers use an external etcd: a manager needs the same "
            "swarm-etcd-endpoints and swarm-etcd-prefix in its daemon's configuration"
            if external
            else "this swarm's managers run an etcd of their own: a manager of it must have no "
            "swarm-etcd-endpoints in its daemon's configuration"
        )


class MembershipRoutes:
    def __init__(
        self,
        store: Store,
        authority: Authority,
        members: Members | None,
        data_keys: tuple[bytes, ...],
    ) -> None:
        """`members`: None where the store's etcd isn't the managers' own."""
        self._store = store
        self._authority = authority
        self._members = members
        self._data_keys = data_keys

    def routes(self) -> list[PeerRoute]:
        return [
            PeerRoute("GET", documents.ROOT.path, ANYONE, self._send_root),
            documents.CERTIFICATE.route_call(self._issue),
            documents.PING.route_call(self._answer_ping),
            documents.MEMBERSHIP.route_call(self._describe_membership),
            documents.DEPARTURE.route(self._depart),
            documents.JOIN.route(self._join),
            documents.PROMOTION.route(self._promote),
        ]

    async def _send_root(self, call: PeerCall) -> StreamResponse:
        """Bytes, not JSON: the token has their digest. The present root only."""
        return Response(body=cluster_of(self._store).ca_certificate.encode())

    async def _issue(self, call: PeerCall, request: CertificateRequest) -> Issued:
        address = request.address or call.remote_address
        return await self._authority.issue(replace(request, address=address), call.identity)

    async def _answer_ping(self, call: PeerCall, _: None) -> Nothing:
        return Nothing()

    async def _describe_membership(self, call: PeerCall, _: None) -> Membership:
        assert call.certificate is not None
        return await self._authority.membership(call.node_id, call.certificate)

    async def _depart(self, node_id: str, _: None) -> Nothing:
        """The mark that is younger than its session's ends that (see dispatcher/sessions.py)."""

        def left(node: Node) -> Node:
            since_ns = node.status.since_ns + 1
            status = replace(node.status, state=NodeState.DOWN, message=LEFT, since_ns=since_ns)
            return replace(node, status=status)

        await update_node(self._store, node_id, left)
        return Nothing()

    async def _join(self, node_id: str, wanted: ManagerJoin) -> ManagerJoined:
        if (self._members is None) != (not wanted.peer_url):
            raise OtherStore(external=self._members is None)
        member_id = node_id
        initial: dict[str, str] = {}
        if self._members is not None:
            member_id, initial = await _admitted(self._members, wanted)
        manager = Manager(addr=wanted.addr, member_id=member_id, peer_url=wanted.peer_url)
        await update_node(self._store, node_id, lambda node: replace(node, manager=manager))
        return ManagerJoined(
            member_id=member_id,
            initial=initial,
            data_keys=self._data_keys,
            unlock_key=cluster_of(self._store).unlock_key,
        )

    async def _promote(self, node_id: str, wanted: Promotion) -> Nothing:
        if self._members is None:
            raise OtherStore(external=True)
        try:
            await self._members.promote(wanted.member_id)
        except EtcdSilent as error:
            raise NoQuorum from error
        return Nothing()


async def _admitted(members: Members, wanted: ManagerJoin) -> tuple[str, dict[str, str]]:
    """The new member's id, and the others with their peer URLs. Raises NoQuorum."""
    try:
        async with asyncio.timeout(TURN_S):
            member = await _learner(members, wanted)
        others = await members.list()
    except (TimeoutError, EtcdSilent) as error:
        raise NoQuorum from error
    initial = {
        other.name: other.peer_url for other in others if other.name and other.id != member.id
    }
    return member.id, initial


async def _learner(members: Members, wanted: ManagerJoin) -> Member:
    """One node learns at a time (etcd's rule): wait for the turn."""
    if wanted.fresh:
        for member in await members.list():
            if member.peer_url == wanted.peer_url and member.name:
                await members.remove(member.id)  # its data is gone
    while True:
        try:
            return await members.add(wanted.peer_url)
        except (EtcdRefused, NoQuorum):  # or members that etcd hasn't seen well for long
            await asyncio.sleep(0.2)

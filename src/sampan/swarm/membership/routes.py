"""The routes about membership that every manager serves; documents.py declares them."""

import asyncio
from collections.abc import Callable

from aiohttp.web import Response, StreamResponse
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unavailable
from sampan.lib.structs import BaseComponent
from sampan.swarm.etcd.client import EtcdRejected, EtcdUnavailable
from sampan.swarm.etcd.members import EmbeddedEtcdMembers, EtcdMember
from sampan.swarm.membership import documents
from sampan.swarm.membership.authority import NodeCertificateAuthority, get_cluster
from sampan.swarm.membership.documents import (
    CertificateRequest,
    EmptyResponse,
    IssuedCertificate,
    ManagerJoinRequest,
    ManagerJoinResponse,
    MembershipState,
    PromotionRequest,
)
from sampan.swarm.model import Manager, Node
from sampan.swarm.peer.server import ANYONE, PeerCall, PeerRoute
from sampan.swarm.states import NodeState
from sampan.swarm.store.interface import NoQuorum, Store, update_node

LEFT_MESSAGE = "the node has left the swarm"
ADD_LEARNER_TIMEOUT_S = 20.0  # how long a new manager waits while another one is still a learner


class StoreModeMismatch(InvalidArgument):
    """The swarm uses an external etcd (`external`) and the caller wouldn't, or the reverse."""

    def __init__(self, *, external: bool) -> None:
        super().__init__(
            "this swarm's managers use an external etcd: a manager needs the same "
            "swarm-etcd-endpoints and swarm-etcd-prefix in its daemon's configuration"
            if external
            else (
                "this swarm's managers run their own etcd: a manager must have no "
                "swarm-etcd-endpoints in its daemon's configuration"
            )
        )


class MembershipRoutes(BaseComponent):
    store: Store
    authority: NodeCertificateAuthority
    members: EmbeddedEtcdMembers | None  # None with an external etcd
    data_keys: tuple[bytes, ...]
    switch_to_cluster_timing: Callable[[], bool]  # see EtcdProcess

    def routes(self) -> list[PeerRoute]:
        return [
            PeerRoute("GET", documents.ROOT.path, ANYONE, self._send_root),
            documents.CERTIFICATE.route_call(self._issue),
            documents.PING.route_call(self._handle_ping),
            documents.MEMBERSHIP.route_call(self._describe_membership),
            documents.DEPARTURE.route(self._depart),
            documents.JOIN.route(self._join),
            documents.PROMOTION.route(self._promote),
        ]

    async def _send_root(self, call: PeerCall) -> StreamResponse:
        """Send the current root certificate, whose digest is in the join token."""
        return Response(body=get_cluster(self.store).ca_certificate.encode())

    async def _issue(self, call: PeerCall, request: CertificateRequest) -> IssuedCertificate:
        """Issue a certificate; the request's address defaults to the caller's remote address."""
        address = request.address or call.remote_address
        return await self.authority.issue(replace(request, address=address), call.identity)

    async def _handle_ping(self, call: PeerCall, _: None) -> EmptyResponse:
        return EmptyResponse()

    async def _describe_membership(self, call: PeerCall, _: None) -> MembershipState:
        """Return the caller's membership; record its issuer if that is the signing root."""
        assert call.certificate is not None
        return await self.authority.report_membership(call.node_id, call.certificate)

    async def _depart(self, node_id: str, _: None) -> EmptyResponse:
        """Mark the caller as down. The newer `since_ns` ends its session."""

        def mark_left(node: Node) -> Node:
            since_ns = node.status.since_ns + 1
            status = replace(
                node.status, state=NodeState.DOWN, message=LEFT_MESSAGE, since_ns=since_ns
            )
            return replace(node, status=status)

        await update_node(self.store, node_id, mark_left)
        return EmptyResponse()

    async def _join(self, node_id: str, request: ManagerJoinRequest) -> ManagerJoinResponse:
        """Record the authorized node as a manager; return its etcd membership and the store's keys.

        Raises StoreModeMismatch for mismatched etcd settings, and Unavailable if a single-member
        etcd must restart first.
        """
        if (self.members is None) != (not request.peer_url):
            raise StoreModeMismatch(external=self.members is None)
        member_id = node_id
        initial: dict[str, str] = {}
        if self.members is not None:
            if self.switch_to_cluster_timing():  # the caller retries
                raise Unavailable("the swarm's store is restarting to accept a second manager")
            member_id, initial = await _add_member(self.members, request)
        manager = Manager(addr=request.addr, member_id=member_id, peer_url=request.peer_url)
        await update_node(self.store, node_id, lambda node: replace(node, manager=manager))
        return ManagerJoinResponse(
            member_id=member_id,
            initial=initial,
            data_keys=self.data_keys,
            unlock_key=get_cluster(self.store).unlock_key,
        )

    async def _promote(self, node_id: str, request: PromotionRequest) -> EmptyResponse:
        """Promote a new manager's etcd member from learner to voter.

        Raises StoreModeMismatch with an external etcd, and NoQuorum.
        """
        if self.members is None:
            raise StoreModeMismatch(external=True)
        try:
            await self.members.promote(request.member_id)
        except EtcdUnavailable as error:
            raise NoQuorum from error
        return EmptyResponse()


async def _add_member(
    members: EmbeddedEtcdMembers, request: ManagerJoinRequest
) -> tuple[str, dict[str, str]]:
    """Add a member; return its id, and the others' peer URLs by name. Raises NoQuorum."""
    try:
        async with asyncio.timeout(ADD_LEARNER_TIMEOUT_S):
            member = await _add_learner(members, request)
        others = await members.list()
    except (TimeoutError, EtcdUnavailable) as error:
        raise NoQuorum from error
    initial = {
        other.name: other.peer_url for other in others if other.name and other.id != member.id
    }
    return member.id, initial


async def _add_learner(members: EmbeddedEtcdMembers, request: ManagerJoinRequest) -> EtcdMember:
    """Add a learner, retrying until etcd accepts it: etcd allows one learner at a time.

    If the caller has no data, first removes its previous member.
    """
    if request.fresh:
        for member in await members.list():
            if member.peer_url == request.peer_url and member.name:
                await members.remove(member.id)  # its data is gone
    while True:
        try:
            return await members.add_learner(request.peer_url)
        except (EtcdRejected, NoQuorum):  # or members have not been healthy for long enough
            await asyncio.sleep(0.2)

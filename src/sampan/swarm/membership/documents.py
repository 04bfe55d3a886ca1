"""The calls about membership between nodes and managers, and their JSON documents."""

from types import NoneType

import msgspec

from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import ANYONE, MANAGERS


class MembershipDocument(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A document whose unknown fields are ignored, because node versions may differ."""


class CertificateRequest(MembershipDocument, frozen=True, kw_only=True):
    """POST /ca/certificate: with a token to join, or by the certificate in use to renew.

    `address` is where other managers reach the node, without a port: a manager's certificate
    names it. Only a node that keeps the time of issue itself may ask for a `backdated` one.
    """

    csr: str
    backdated: bool = False
    token: str = ""
    availability: str = ""
    address: str = ""


class IssuedCertificate(MembershipDocument, frozen=True, kw_only=True):
    """A signed certificate, maybe followed by an intermediate, and one or two trusted roots."""

    node_id: str
    cluster_id: str
    role: str
    certificate: str
    roots: str
    managers: dict[str, str] = {}


class MembershipState(MembershipDocument, frozen=True, kw_only=True):
    """The response of GET /cluster/membership: the caller's desired role and current trust.

    The caller's certificate must be for `role`, and from the CA with the public key `issuer`.
    `managers` has the managers' API addresses by node id.
    """

    role: str
    issuer: str
    roots: str
    managers: dict[str, str]


class ManagerJoinRequest(MembershipDocument, frozen=True, kw_only=True):
    """The request of POST /cluster/managers.

    `fresh` means that the caller has no store data. `peer_url` is empty with an external etcd.
    """

    addr: str
    peer_url: str
    fresh: bool


class ManagerJoinResponse(MembershipDocument, frozen=True, kw_only=True):
    """The response to a new manager. `initial` is etcd's initial cluster: peer URLs by name."""

    member_id: str
    initial: dict[str, str]
    data_keys: tuple[bytes, ...]
    unlock_key: str = ""


class PromotionRequest(MembershipDocument, frozen=True, kw_only=True):
    """POST /cluster/managers/promotion: the caller's member has started; promote it."""

    member_id: str


class EmptyResponse(MembershipDocument, frozen=True, kw_only=True):
    """An empty success response."""


ROOT = PeerMethod("/ca/root", NoneType, bytes, ANYONE, timeout_s=5, http_method="GET")
CERTIFICATE = PeerMethod("/ca/certificate", CertificateRequest, IssuedCertificate, ANYONE)
PING = PeerMethod(
    "/cluster/ping", NoneType, EmptyResponse, ANYONE, timeout_s=1.5, http_method="GET"
)
MEMBERSHIP = PeerMethod(
    "/cluster/membership", NoneType, MembershipState, timeout_s=5, http_method="GET"
)
DEPARTURE = PeerMethod("/cluster/departure", NoneType, EmptyResponse, timeout_s=3)
# These two come from a node that has a manager's certificate but is not a store member yet.
JOIN = PeerMethod(
    "/cluster/managers", ManagerJoinRequest, ManagerJoinResponse, MANAGERS, timeout_s=40
)
PROMOTION = PeerMethod(
    "/cluster/managers/promotion", PromotionRequest, EmptyResponse, MANAGERS, timeout_s=40
)

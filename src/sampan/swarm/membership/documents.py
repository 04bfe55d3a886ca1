"""What nodes say to managers about membership, as JSON (peer routes /ca and /cluster)."""

from types import NoneType

import msgspec

from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import ANYONE, MANAGERS


class Document(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Unknown members are skipped: nodes of two versions may meet."""


class CertificateRequest(Document, frozen=True, kw_only=True):
    """POST /ca/certificate: with a token to join, or by the certificate in use to renew.

    `address` is where other managers reach the node, without a port: a manager's certificate
    names it.
    """

    csr: str
    token: str = ""
    availability: str = ""
    address: str = ""


class Issued(Document, frozen=True, kw_only=True):
    """`certificate` may carry an intermediate behind it; `roots` one or two certificates."""

    node_id: str
    cluster_id: str
    role: str
    certificate: str
    roots: str


class Membership(Document, frozen=True, kw_only=True):
    """GET /cluster/membership: what the caller should be and know now.

    Its certificate is to be for `role`, and from the CA with the public key `issuer`. `managers`:
    where their APIs listen, by node id.
    """

    role: str
    issuer: str
    roots: str
    managers: dict[str, str]


class ManagerJoin(Document, frozen=True, kw_only=True):
    """POST /cluster/managers. `fresh`: the caller has no data of the store. No `peer_url`: its
    daemon is to use an external etcd.
    """

    addr: str
    peer_url: str
    fresh: bool


class ManagerJoined(Document, frozen=True, kw_only=True):
    """`initial`: the store's members with their peer URLs, without the caller's."""

    member_id: str
    initial: dict[str, str]
    data_keys: tuple[bytes, ...]
    unlock_key: str = ""


class Promotion(Document, frozen=True, kw_only=True):
    """POST /cluster/managers/promotion: the caller's member has started; give it a vote."""

    member_id: str


class Nothing(Document, frozen=True, kw_only=True):
    """An answer that says no more than that it was done."""


ROOT = PeerMethod("/ca/root", NoneType, bytes, ANYONE, timeout_s=5, verb="GET")
CERTIFICATE = PeerMethod("/ca/certificate", CertificateRequest, Issued, ANYONE)
PING = PeerMethod("/cluster/ping", NoneType, Nothing, ANYONE, timeout_s=1.5, verb="GET")
MEMBERSHIP = PeerMethod("/cluster/membership", NoneType, Membership, timeout_s=5, verb="GET")
DEPARTURE = PeerMethod("/cluster/departure", NoneType, Nothing, timeout_s=3)
# These two come from a node that has a manager's certificate and no part in the store yet.
JOIN = PeerMethod("/cluster/managers", ManagerJoin, ManagerJoined, MANAGERS, timeout_s=40)
PROMOTION = PeerMethod("/cluster/managers/promotion", Promotion, Nothing, MANAGERS, timeout_s=40)

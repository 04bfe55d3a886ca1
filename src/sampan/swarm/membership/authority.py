"""Issues node certificates on every manager, based on its replica.

On join, the token determines the role. The node id is derived from the key, so a join retried after
a crash yields the same node. On renewal, the current certificate identifies the node, which gets
its stored role.

During a root rotation, the next root signs. Its cross-signed certificate is appended, so that nodes
that know only the current root trust the result.
"""

import hashlib
import hmac
from contextlib import suppress
from datetime import timedelta
from functools import lru_cache

from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unauthenticated
from sampan.lib.units import NANOS
from sampan.swarm import ca, tokens
from sampan.swarm.ca import KeyPair, NodeSubject
from sampan.swarm.control.rpc_errors import RpcInvalidArgument
from sampan.swarm.membership.defaults import CLUSTER_NAME, make_node
from sampan.swarm.membership.documents import CertificateRequest, IssuedCertificate, MembershipState
from sampan.swarm.membership.external_ca import ExternalSigner, list_signer_urls
from sampan.swarm.model import ID_LENGTH, Cluster, Node, NodeTls, encode_base36
from sampan.swarm.store.interface import Create, NoQuorum, OutOfDate, Store, Update


class InvalidJoinToken(RpcInvalidArgument):
    def __init__(self) -> None:
        super().__init__("A valid join token is necessary to join this cluster")


def get_cluster(store: Store) -> Cluster:
    """Return the cluster record. Raises NoQuorum if the replica does not have it yet."""
    cluster = store.tables.find_named(Cluster, CLUSTER_NAME)
    if cluster is None:
        raise NoQuorum
    return cluster


def get_roots(cluster: Cluster) -> str:
    """Return the root certificates that members trust, as one PEM text."""
    return cluster.ca_certificate + cluster.next_ca_certificate


def get_signing_root(cluster: Cluster) -> KeyPair:
    """Return the CA that signs new certificates: the next root during a rotation."""
    if cluster.next_ca_certificate:
        return KeyPair(cluster.next_ca_certificate.encode(), cluster.next_ca_key.encode())
    return KeyPair(cluster.ca_certificate.encode(), cluster.ca_key.encode())


def describe_issuer(cluster: Cluster) -> NodeTls:
    """Return the certificate, subject and public key of the root that signs now."""
    return _describe_root(get_signing_root(cluster).certificate)


@lru_cache(maxsize=4)
def _describe_root(root: bytes) -> NodeTls:
    subject, key = ca.describe_root(root)
    return NodeTls(trust_root=root.decode(), issuer_subject=subject, issuer_public_key=key)


def get_token_role(cluster: Cluster, token: str) -> str:
    """Return the role that a join token grants. Raises InvalidJoinToken."""
    try:
        parsed = tokens.parse_token(token)
    except InvalidArgument as error:
        raise InvalidJoinToken from error
    for role, secret in (
        ("manager", cluster.manager_token_secret),
        ("worker", cluster.worker_token_secret),
    ):
        if hmac.compare_digest(parsed.secret, secret):
            return role
    raise InvalidJoinToken


def derive_node_id(csr: str) -> str:
    """Derive a node's id from the key in its certificate request."""
    digest = hashlib.sha256(ca.read_csr_key(csr.encode())).digest()
    return encode_base36(int.from_bytes(digest[:16], "big"), ID_LENGTH)


def issue_certificate(
    cluster: Cluster,
    node_id: str,
    role: str,
    csr: str,
    address: str = "",
    *,
    backdated: bool = False,
) -> str:
    """Sign a node's certificate with the cluster's expiry; in a rotation, append the intermediate.

    Only a manager's certificate names `address`.
    """
    certificate = ca.sign(
        get_signing_root(cluster),
        csr.encode(),
        NodeSubject(node_id, role, cluster.id),
        lifetime=timedelta(seconds=cluster.spec.CAConfig.NodeCertExpiry / NANOS),
        # a worker must not be able to impersonate a manager's address
        addresses=(address,) if role == "manager" and address else (),
        backdated=backdated,
    )
    return certificate.decode() + cluster.next_ca_cross


class NodeCertificateAuthority:
    """Issues certificates and answers questions about membership, on one manager."""

    def __init__(self, store: Store, external: ExternalSigner) -> None:
        self._store = store
        self._external = external

    def authenticate(self, identity: NodeSubject) -> NodeSubject | None:
        """Return the certificate holder's current identity, which is a worker's after a demotion.

        Returns None if the node was removed or belongs to another cluster.
        """
        node = self._store.tables.find(Node, identity.node_id)
        cluster = self._store.tables.find_named(Cluster, CLUSTER_NAME)
        if node is None or cluster is None or cluster.id != identity.cluster_id:
            return None
        if node.role == "manager":
            return identity
        return NodeSubject(identity.node_id, "worker", identity.cluster_id)

    async def issue(
        self, request: CertificateRequest, caller: NodeSubject | None
    ) -> IssuedCertificate:
        """Issue a certificate to a member, or register a joining node and issue its first.

        Raises InvalidJoinToken, InvalidCsr, InvalidArgument, NoQuorum or SigningFailed.
        """
        cluster = get_cluster(self._store)
        if caller is None or request.token:
            node = await self._register(cluster, request)
        else:
            node = self._get_node(caller.node_id)
        certificate = await self._sign(cluster, node, request)
        return IssuedCertificate(
            node_id=node.id,
            cluster_id=cluster.id,
            role=node.role,
            certificate=certificate,
            managers=self.get_manager_addresses(),
            roots=get_roots(cluster),
        )

    async def _sign(self, cluster: Cluster, node: Node, request: CertificateRequest) -> str:
        """Sign with the external CA if the signing root has one, else with the root's key.

        During a rotation, the intermediate is appended. Only a manager's certificate names its
        address. Raises InvalidCsr or SigningFailed.
        """
        root = get_signing_root(cluster)
        urls = list_signer_urls(cluster, root.certificate.decode())
        if not urls and root.key:
            return issue_certificate(
                cluster,
                node.id,
                node.role,
                request.csr,
                request.address,
                backdated=request.backdated,
            )
        identity = NodeSubject(node.id, node.role, cluster.id)
        address = request.address if node.role == "manager" else ""
        certificate = await self._external.sign(
            urls, root.certificate.decode(), request.csr, identity, address
        )
        return ca.normalize(certificate) + cluster.next_ca_cross

    async def report_membership(self, node_id: str, certificate: bytes) -> MembershipState:
        """Return the node's role, the current issuer, the roots and the managers.

        If the signing root issued `certificate`, records that in the node, best effort. Raises
        Unauthenticated if the node is not a member.
        """
        cluster = get_cluster(self._store)
        node = self._get_node(node_id)
        tls = describe_issuer(cluster)
        root = get_signing_root(cluster).certificate
        if node.tls != tls and ca.is_signed_by(certificate, root):
            with suppress(OutOfDate, NoQuorum):  # the node will poll again
                await self._store.apply(Update(replace(node, tls=tls)))
        return MembershipState(
            role=node.role,
            issuer=tls.issuer_public_key,
            roots=get_roots(cluster),
            managers=self.get_manager_addresses(),
        )

    def _get_node(self, node_id: str) -> Node:
        """Return the node, or raise Unauthenticated if it is not a member."""
        node = self._store.tables.find(Node, node_id)
        if node is None:
            raise Unauthenticated("the node isn't a member of this swarm")
        return node

    def get_manager_addresses(self) -> dict[str, str]:
        """Return the managers' addresses by node id."""
        nodes = self._store.tables.all(Node)
        return {node.id: node.manager.addr for node in nodes if node.manager}

    async def _register(self, cluster: Cluster, request: CertificateRequest) -> Node:
        """Return the node for the request's key, creating it in the role of its join token.

        An existing node keeps its role, but the token must still be valid. Raises InvalidJoinToken
        or NoQuorum.
        """
        role = get_token_role(cluster, request.token)
        node_id = derive_node_id(request.csr)
        existing = self._store.tables.find(Node, node_id)
        if existing is None:
            node = make_node(node_id, role, request.availability)
            if not cluster.next_ca_certificate:  # a rotation records it later
                node = replace(node, tls=describe_issuer(cluster))
            await self._store.apply(Create(node))
            existing = self._store.tables.find(Node, node_id)
        if existing is None:
            raise NoQuorum
        return existing

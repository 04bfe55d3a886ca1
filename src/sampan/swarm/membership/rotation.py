"""Root CA rotation, started on any manager and completed by the leader.

`begin_rotation` adds a next root, cross-signed by the current root. Both are trusted and the next
root signs, so every node renews its certificate. Once all nodes have been seen with a new
certificate, the next root becomes current. An unreachable node blocks completion until it returns
or is removed.

An external root's key is not stored here (external_ca.py). If the current root is external, its
server must cross-sign the next root.
"""

import logging

from msgspec.structs import replace

from sampan.lib.log import fields
from sampan.swarm import ca, tokens
from sampan.swarm.control.cluster import SecretRotations
from sampan.swarm.control.rpc_errors import RpcInvalidArgument
from sampan.swarm.membership import defaults
from sampan.swarm.membership.authority import describe_issuer, get_cluster
from sampan.swarm.membership.external_ca import (
    ExternalSigner,
    NoExternalCA,
    check_external_cas,
    list_signer_urls,
)
from sampan.swarm.model import Cluster, Node
from sampan.swarm.store.interface import OutOfDate, Store, Update
from sampan.wire.swarm import SwarmSpec

log = logging.getLogger(__name__)


def update_cluster(
    cluster: Cluster, version: int, spec: SwarmSpec, rotations: SecretRotations
) -> Cluster:
    """Return the cluster with the new spec, rotated secrets and any requested next root.

    Autolock creates an unlock key if there is none; without autolock, the key is cleared. Pass the
    result to `verify_external_cas` before storing it. Raises InvalidArgument.
    """
    defaults.check_settings(spec)
    new = replace(cluster, version=version, spec=spec)
    if is_rotation_requested(cluster, spec):
        new = begin_rotation(new)
    if rotations.worker_token:
        new = replace(new, worker_token_secret=tokens.generate_secret())
    if rotations.manager_token:
        new = replace(new, manager_token_secret=tokens.generate_secret())
    if not spec.EncryptionConfig.AutoLockManagers:
        return replace(new, unlock_key="")
    if rotations.unlock_key or not cluster.unlock_key:
        return replace(new, unlock_key=tokens.generate_unlock_key())
    return new


def is_rotation_requested(cluster: Cluster, spec: SwarmSpec) -> bool:
    """Return whether a new spec asks for another root, or another way to sign with this one.

    That is a changed `ForceRotate`, an unknown signing certificate, or a key for a root that had
    none.
    """
    old = cluster.spec.CAConfig
    new = spec.CAConfig
    known_roots = {cluster.ca_certificate, cluster.next_ca_certificate}
    is_new_root = bool(new.SigningCACert) and ca.normalize(new.SigningCACert) not in known_roots
    gets_key = bool(new.SigningCACert and new.SigningCAKey and not cluster.ca_key)
    return new.ForceRotate != old.ForceRotate or is_new_root or gets_key


def begin_rotation(cluster: Cluster) -> Cluster:
    """Return the cluster with a next root, taken from the spec or generated.

    Requesting the current root cancels any rotation and replaces the stored key. `next_ca_cross`
    remains empty if an external CA must sign it (see `verify_external_cas`). Raises
    InvalidArgument.
    """
    ca_config = cluster.spec.CAConfig
    key = ""
    if ca_config.SigningCACert and ca_config.SigningCAKey:
        root = ca.parse_root(ca_config.SigningCACert, ca_config.SigningCAKey)
        certificate = root.certificate.decode()
        key = root.key.decode()
    elif ca_config.SigningCACert:
        certificate = ca.normalize(ca_config.SigningCACert)
        if not list_signer_urls(cluster, certificate):
            raise NoExternalCA("desired")
    else:
        root = ca.generate_root()
        certificate = root.certificate.decode()
        key = root.key.decode()
    cluster = replace(
        cluster, spec=replace(cluster.spec, CAConfig=replace(ca_config, SigningCAKey=""))
    )
    if ca.normalize(certificate) == ca.normalize(cluster.ca_certificate):
        return _drop_next_root(replace(cluster, ca_key=key))
    if not key and not cluster.ca_key:
        raise RpcInvalidArgument(
            "rotating from one external CA to a different external CA is not supported"
        )
    cross = ""
    if cluster.ca_key:
        current = ca.KeyPair(cluster.ca_certificate.encode(), cluster.ca_key.encode())
        cross = ca.cross_sign(current, certificate.encode()).decode()
    return replace(cluster, next_ca_certificate=certificate, next_ca_key=key, next_ca_cross=cross)


def _drop_next_root(cluster: Cluster) -> Cluster:
    return replace(cluster, next_ca_certificate="", next_ca_key="", next_ca_cross="")


async def fetch_external_root(spec: SwarmSpec, signer: ExternalSigner) -> tuple[SwarmSpec, str]:
    """Return a new swarm's spec with the certificates of its external CAs, and their root or "".

    Missing certificates are fetched from the CAs' servers. Without external CAs, or with a signing
    certificate, the spec is unchanged and the root is "". Raises InvalidArgument, also if their
    certificates differ, or SigningFailed.
    """
    authorities = spec.CAConfig.ExternalCAs or []
    check_external_cas(authorities)
    if not authorities or spec.CAConfig.SigningCACert:
        return spec, ""
    completed = [
        replace(
            authority,
            CACert=ca.normalize(authority.CACert or await signer.fetch_root(authority.URL)),
        )
        for authority in authorities
    ]
    if len({authority.CACert for authority in completed}) > 1:
        raise RpcInvalidArgument("the external CAs have different certificates")
    return replace(spec, CAConfig=replace(spec.CAConfig, ExternalCAs=completed)), completed[
        0
    ].CACert


async def verify_external_cas(cluster: Cluster, signer: ExternalSigner) -> Cluster:
    """Probe the required external CAs, and return the cluster with its next root cross-signed.

    Raises NoExternalCA, SigningFailed, or RpcInvalidArgument if the CA re-encodes a user-supplied
    root's name.
    """
    current = cluster.ca_certificate
    next_root = cluster.next_ca_certificate
    if not cluster.ca_key:
        await signer.check_reachable(list_signer_urls(cluster, current), current, "current")
    if next_root and not cluster.next_ca_key:
        await signer.check_reachable(list_signer_urls(cluster, next_root), next_root, "desired")
    if not next_root or cluster.next_ca_cross:
        return cluster
    root = ca.KeyPair(next_root.encode(), cluster.next_ca_key.encode())
    cross = ca.normalize(await signer.cross_sign(list_signer_urls(cluster, current), current, root))
    if not ca.has_same_subject(root.certificate, cross.encode()):
        if cluster.spec.CAConfig.SigningCACert:
            raise RpcInvalidArgument(
                "the external CA encodes the name of the new CA certificate differently"
            )
        root = ca.resign_with_subject(root, cross.encode())
    return replace(cluster, next_ca_certificate=root.certificate.decode(), next_ca_cross=cross)


class RootRotation:
    """Completes a rotation, on the leader, when all nodes have certificates of the next root."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Try to complete the rotation after each node or cluster change, until cancelled."""
        with self._store.watch() as commits:
            await self._try_to_complete()
            async for commit in commits:
                if commit.touches(Node, Cluster):
                    await self._try_to_complete()

    async def _try_to_complete(self) -> None:
        """Make the next root CA the current one once all nodes have certificates from it.

        Also rotates both join tokens, and logs the rotation. Does nothing without a next root; a
        write conflict is ignored.
        """
        cluster = get_cluster(self._store)
        if not cluster.next_ca_certificate:
            return
        issuer_key = describe_issuer(cluster).issuer_public_key
        if any(node.tls.issuer_public_key != issuer_key for node in self._store.tables.all(Node)):
            return
        rotated = replace(
            cluster,
            ca_certificate=cluster.next_ca_certificate,
            ca_key=cluster.next_ca_key,
            # The rest of a token is the root's digest, which is public.
            worker_token_secret=tokens.generate_secret(),
            manager_token_secret=tokens.generate_secret(),
        )
        try:
            await self._store.apply(Update(_drop_next_root(rotated)))
        except OutOfDate:
            return  # the conflicting commit triggers another attempt
        log.info(fields("root CA rotated", cluster=cluster.id))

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
from sampan.swarm.control.cluster import Rotations
from sampan.swarm.control.refusals import Refused
from sampan.swarm.membership import defaults
from sampan.swarm.membership.authority import describe_issuer, get_cluster
from sampan.swarm.membership.external_ca import (
    ExternalSigner,
    NoExternalCA,
    check_external,
    list_signer_urls,
)
from sampan.swarm.model import Cluster, Node
from sampan.swarm.store.interface import OutOfDate, Store, Update
from sampan.wire.swarm import SwarmSpec

log = logging.getLogger(__name__)


def update_cluster(
    cluster: Cluster, version: int, spec: SwarmSpec, rotations: Rotations
) -> Cluster:
    """Return the cluster with the new spec, rotated secrets and any requested next root.

    Pass the result to `verify_external_cas` before storing it. Raises InvalidArgument.
    """
    defaults.check_settings(spec)
    new = replace(cluster, version=version, spec=spec)
    if is_rotation_wanted(cluster, spec):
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


def is_rotation_wanted(cluster: Cluster, spec: SwarmSpec) -> bool:
    """Return whether a new spec asks for another root, or another way to sign with this one."""
    old = cluster.spec.CAConfig
    new = spec.CAConfig
    known = {cluster.ca_certificate, cluster.next_ca_certificate}
    is_other = bool(new.SigningCACert) and ca.normalize(new.SigningCACert) not in known
    gets_key = bool(new.SigningCACert and new.SigningCAKey and not cluster.ca_key)
    return new.ForceRotate != old.ForceRotate or is_other or gets_key


def begin_rotation(cluster: Cluster) -> Cluster:
    """Return the cluster with a next root, taken from the spec or generated.

    Requesting the current root cancels any rotation and replaces the stored key. `next_ca_cross`
    remains empty if an external CA must sign it (see `verify_external_cas`). Raises
    InvalidArgument.
    """
    given = cluster.spec.CAConfig
    key = ""
    if given.SigningCACert and given.SigningCAKey:
        root = ca.parse_root(given.SigningCACert, given.SigningCAKey)
        certificate = root.certificate.decode()
        key = root.key.decode()
    elif given.SigningCACert:
        certificate = ca.normalize(given.SigningCACert)
        if not list_signer_urls(cluster, certificate):
            raise NoExternalCA("desired")
    else:
        root = ca.generate_root()
        certificate = root.certificate.decode()
        key = root.key.decode()
    cluster = replace(cluster, spec=replace(cluster.spec, CAConfig=replace(given, SigningCAKey="")))
    if ca.normalize(certificate) == ca.normalize(cluster.ca_certificate):
        return _drop_next_root(replace(cluster, ca_key=key))
    if not key and not cluster.ca_key:
        raise Refused("rotating from one external CA to a different external CA is not supported")
    cross = ""
    if cluster.ca_key:
        present = ca.KeyPair(cluster.ca_certificate.encode(), cluster.ca_key.encode())
        cross = ca.cross_sign(present, certificate.encode()).decode()
    return replace(cluster, next_ca_certificate=certificate, next_ca_key=key, next_ca_cross=cross)


def _drop_next_root(cluster: Cluster) -> Cluster:
    return replace(cluster, next_ca_certificate="", next_ca_key="", next_ca_cross="")


async def fetch_external_root(spec: SwarmSpec, signer: ExternalSigner) -> tuple[SwarmSpec, str]:
    """Return a new swarm's spec with the certificates of its external CAs, and their root or "".

    Missing certificates are fetched from the CAs' servers. Raises Refused or SigningFailed.
    """
    authorities = spec.CAConfig.ExternalCAs or []
    check_external(authorities)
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
        raise Refused("the external CAs have different certificates")
    return replace(spec, CAConfig=replace(spec.CAConfig, ExternalCAs=completed)), completed[
        0
    ].CACert


async def confirm(cluster: Cluster, signer: ExternalSigner) -> Cluster:
    """Probe the required external CAs, and return the cluster with its next root cross-signed.

    Raises NoExternalCA, SigningFailed, or Refused if the CA re-encodes a user-supplied root's name.
    """
    present = cluster.ca_certificate
    following = cluster.next_ca_certificate
    if not cluster.ca_key:
        await signer.check(list_signer_urls(cluster, present), present, "current")
    if following and not cluster.next_ca_key:
        await signer.check(list_signer_urls(cluster, following), following, "desired")
    if not following or cluster.next_ca_cross:
        return cluster
    root = ca.KeyPair(following.encode(), cluster.next_ca_key.encode())
    cross = ca.normalize(await signer.cross_sign(list_signer_urls(cluster, present), present, root))
    if not ca.has_name_of(root.certificate, cross.encode()):
        if cluster.spec.CAConfig.SigningCACert:
            raise Refused("the external CA encodes the name of the new CA certificate differently")
        root = ca.rename_root(root, cross.encode())
    return replace(cluster, next_ca_certificate=root.certificate.decode(), next_ca_cross=cross)


class RootRotation:
    """Completes a rotation, on the leader, when all nodes have certificates of the next root."""

    def __init__(self, store: Store) -> None:
        self._store = store

    async def run(self) -> None:
        """Try to complete the rotation after each node or cluster change, until cancelled."""
        with self._store.watch() as commits:
            await self._finish()
            async for commit in commits:
                if commit.touches(Node, Cluster):
                    await self._finish()

    async def _finish(self) -> None:
        """Make the next root CA the current one once all nodes have certificates from it.

        Also rotates both join tokens.
        """
        cluster = get_cluster(self._store)
        if not cluster.next_ca_certificate:
            return
        wanted = describe_issuer(cluster).issuer_public_key
        if any(node.tls.issuer_public_key != wanted for node in self._store.tables.all(Node)):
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

"""Obtains a joining node's certificate, and announces a node's departure.

    pending --certificate kept--> member          no manager reachable or ready: retry each second
       '-----refused, or given up--> error

The node fetches the root over an unverified connection and checks it against the token's digest. It
then requests a certificate over a connection that trusts only that root, so the secret reaches only
a manager of the token's swarm.

Every attempt uses the same key, so the node id is the same even if the daemon is killed.
"""

import asyncio
import logging
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from sampan.errors import InvalidArgument, SampanError, Unavailable
from sampan.lib.log import fields
from sampan.swarm import ca
from sampan.swarm.membership import addresses
from sampan.swarm.membership.documents import (
    CERTIFICATE,
    DEPARTURE,
    ROOT,
    CertificateRequest,
    IssuedCertificate,
)
from sampan.swarm.membership.files import Keyring, PendingJoin
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.peer.client import KnownManagers, ManagerCaller, NodeUnreachable, PeerClient
from sampan.swarm.peer.credentials import NodeCredentials, make_anonymous_context
from sampan.swarm.tokens import parse_token

log = logging.getLogger(__name__)

RETRY_DELAY_S = 1.0


class CaFingerprintMismatch(InvalidArgument):
    def __init__(self, expected: str) -> None:
        super().__init__(f"remote CA does not match fingerprint. Expected: {expected}")


async def _request_certificate(pending: PendingJoin, address: str) -> IssuedCertificate:
    """Request a certificate from each remote in order, verifying its root against the token.

    Raises BadJoinToken, CaFingerprintMismatch, Unavailable, or a manager's error.
    """
    token = parse_token(pending.token)
    request = CertificateRequest(
        csr=ca.make_csr(pending.key.encode()).decode(),
        token=pending.token,
        availability=pending.availability,
        address=address,
    )
    failure: Unavailable | None = None
    for remote in pending.remotes:
        try:
            async with aclosing(PeerClient(partial(make_anonymous_context, None))) as client:
                root = await client.call(remote, ROOT, None)
            if not token.matches_root(root):
                raise CaFingerprintMismatch(f"{int(token.ca_digest, 36):064x}")
            async with aclosing(PeerClient(partial(make_anonymous_context, root))) as client:
                return await client.call(remote, CERTIFICATE, request)
        except Unavailable as error:
            failure = error
    raise failure or InvalidArgument("at least 1 RemoteAddr is required to join")


async def obtain_certificate(identity: NodeIdentity, attempts: int | None) -> IssuedCertificate:
    """Obtain and return this node's certificate, saving the keyring and the new state.

    Raises a manager's rejection, or NodeUnreachable after `attempts` tries (None: unlimited). Other
    Unavailable errors are retried without counting.
    """
    pending = identity.state.join
    assert pending is not None
    host = addresses.split_address(identity.state.advertise)[0]
    failures = 0
    while True:
        try:
            issued = await _request_certificate(pending, host)
            break
        except Unavailable as error:
            failures += isinstance(error, NodeUnreachable)
            if failures == attempts:
                raise
            log.warning(fields("not joined yet", reason=error.message))
        await asyncio.sleep(RETRY_DELAY_S)
    keyring = Keyring(certificate=issued.certificate, key=pending.key, roots=issued.roots)
    await identity.save_keyring(keyring)
    await identity.save_state(
        replace(
            identity.state,
            node_id=issued.node_id,
            cluster_id=issued.cluster_id,
            role=issued.role,
            join=None,
        )
    )
    return issued


async def announce_departure(identity: NodeIdentity) -> None:
    """Tell a manager that this node has left, so that its tasks are replaced immediately.

    Stop the agent first, or it would register again. Does nothing without a keyring or another
    manager. Failures are only logged.
    """
    managers = identity.state.managers.items()
    others = [address for node_id, address in managers if node_id != identity.state.node_id]
    if identity.keyring is None or not others:  # it hasn't joined yet, or is locked
        return
    try:
        client = PeerClient(NodeCredentials(identity.files.tls).get_client_context)
        async with aclosing(client), asyncio.timeout(DEPARTURE.timeout_s):
            await ManagerCaller(client, KnownManagers(others)).call(DEPARTURE, None)
    except (SampanError, OSError) as error:  # TimeoutError and ssl.SSLError are OSErrors
        log.info(fields("departure not announced", reason=error))

"""How a node that was told to join gets its certificate, in one attempt after the other.

    pending --certificate kept--> member          no manager in reach, not ready: again each second
       '-----refused, or given up--> the reason

The node fetches the root from a manager without trusting it, compares it with the digest in the
token, and asks for a certificate over a connection that trusts that root alone. So the secret goes
only to a manager of the token's swarm.

Each attempt is made with the same key, so that it becomes the same node, however often the daemon
is killed in between.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from functools import partial

from msgspec.structs import replace

from sampan.errors import InvalidArgument, SampanError, Unavailable
from sampan.lib.dataclass import dataclass
from sampan.lib.log import fields
from sampan.swarm import ca
from sampan.swarm.membership import addresses
from sampan.swarm.membership.documents import CERTIFICATE, ROOT, CertificateRequest, Issued
from sampan.swarm.membership.files import Keyring, PendingJoin
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.peer.client import NodeUnreachable, PeerClient
from sampan.swarm.peer.credentials import make_stranger_context
from sampan.swarm.tokens import parse_token

log = logging.getLogger(__name__)

AGAIN_S = 1.0


class WrongRoot(InvalidArgument):
    def __init__(self, expected: str) -> None:
        super().__init__(f"remote CA does not match fingerprint. Expected: {expected}")


async def _ask_remotes(pending: PendingJoin, address: str) -> Issued:
    """Ask each remote in turn for a certificate. Raises BadToken, WrongRoot, Unavailable, or a
    manager's error.
    """
    token = parse_token(pending.token)
    request = CertificateRequest(
        csr=ca.make_request(pending.key.encode()).decode(),
        token=pending.token,
        availability=pending.availability,
        address=address,
    )
    failure: Unavailable | None = None
    for remote in pending.remotes:
        try:
            async with aclosing(PeerClient(partial(make_stranger_context, None))) as client:
                root = await client.call(remote, ROOT, None)
            if not token.fits(root):
                raise WrongRoot(f"{int(token.ca_digest, 36):064x}")
            async with aclosing(PeerClient(partial(make_stranger_context, root))) as client:
                return await client.call(remote, CERTIFICATE, request)
        except Unavailable as error:
            failure = error
    raise failure or InvalidArgument("at least 1 RemoteAddr is required to join")


async def obtain_certificate(identity: NodeIdentity) -> None:
    """Get this node's certificate and save it with the new state. Raises Unavailable and others."""
    pending = identity.state.join
    assert pending is not None
    host = addresses.split_address(identity.state.advertise)[0]
    issued = await _ask_remotes(pending, host)
    keyring = Keyring(certificate=issued.certificate, key=pending.key, roots=issued.roots)
    await identity.keep(keyring)
    await identity.save(
        replace(
            identity.state,
            node_id=issued.node_id,
            cluster_id=issued.cluster_id,
            role=issued.role,
            join=None,
        )
    )


@dataclass(slots=True, eq=False, repr=False)
class JoinAttempts:
    """Repeats `attempt` until it works, is refused, or has reached nobody `attempts` times."""

    attempt: Callable[[], Awaitable[None]]
    failed: Callable[[SampanError], None]
    attempts: int | None

    async def run(self) -> None:
        failures = 0
        while True:
            try:
                await self.attempt()
                return
            except NodeUnreachable as error:
                failures += 1
                if failures == self.attempts:
                    self.failed(error)
                    return
                log.warning(fields("not joined yet", reason=error.message))
            except Unavailable as error:
                log.warning(fields("not joined yet", reason=error.message))
            except SampanError as error:
                log.error(fields("join refused", reason=error.message))
                self.failed(error)
                return
            await asyncio.sleep(AGAIN_S)

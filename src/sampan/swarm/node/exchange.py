"""A worker's server for direct transfers between nodes.

Managers serve the same routes on their main server. A worker listens on the etcd peer port (7946),
which is already open between nodes. It has no replica to check membership, so it accepts any
certificate of this swarm, and each route asks a manager to authorize the caller.
"""

import asyncio
import logging
from collections.abc import Sequence

from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.swarm.ca import NodeSubject
from sampan.swarm.membership.addresses import split_address
from sampan.swarm.node.identity import NodeIdentity, get_store_addresses
from sampan.swarm.peer.credentials import NodeCredentials
from sampan.swarm.peer.server import PeerRoute, PeerServer, bind_listener

log = logging.getLogger(__name__)

RETRY_DELAY_S = 30.0


class ExchangeServer(BaseComponent):
    identity: NodeIdentity
    credentials: NodeCredentials
    routes: Sequence[PeerRoute]

    async def run(self) -> None:
        """Serve the routes over mutual TLS on the etcd peer port, until cancelled.

        If the port can't be bound, logs a warning and retries every `RETRY_DELAY_S`.
        """
        host, port = split_address(get_store_addresses(self.identity.state)[0])
        while True:
            try:
                listener = bind_listener(host, port or 0)
                break
            except OSError as error:
                log.warning(fields("exchange.not_listening", port=port, why=error))
                await asyncio.sleep(RETRY_DELAY_S)
        server = PeerServer(self.credentials.get_server_context(), self._authenticate)
        server.add_routes(self.routes)
        try:
            await server.listen(listener)
            await asyncio.get_running_loop().create_future()
        finally:
            await server.close()

    def _authenticate(self, identity: NodeSubject) -> NodeSubject | None:
        """Return the identity if it belongs to this node's swarm, else None."""
        return identity if identity.cluster_id == self.identity.state.cluster_id else None

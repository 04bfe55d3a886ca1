"""An agent's links to managers: over the network (dispatcher/routes.py) or in-process.

Managers send keepalives, so a manager that is silent for `IDLE_TIMEOUT_S` counts as unreachable.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from typing import Protocol, cast

import msgspec
from msgspec import field

from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher import routes
from sampan.swarm.dispatcher.dispatcher import NodeDispatcher
from sampan.swarm.dispatcher.logs import LogBroker
from sampan.swarm.dispatcher.sessions import KEEPALIVE_NS
from sampan.swarm.messages import MESSAGE_DECODER, Hello, ManagerMessage
from sampan.swarm.peer.client import KnownManagers, NodeUnreachable, NoManager, PeerClient
from sampan.swarm.peer.methods import PeerMethod, Reply, RequestBody

IDLE_TIMEOUT_S = 3 * KEEPALIVE_NS / NANOS


class ManagerLink(Protocol):
    """The calls to one manager.

    All raise Unavailable if the manager is unreachable, and NotFound for an unknown session.
    """

    address: str  # also names the manager in the log

    def open_session(
        self, hello: Hello
    ) -> AbstractAsyncContextManager[AsyncIterator[ManagerMessage]]:
        """Open a session; its messages end when the manager ends it."""

    async def call(
        self, method: PeerMethod[RequestBody, Reply], request: RequestBody, timeout_s: float = 0
    ) -> Reply:
        """Make one of a session's calls (dispatcher/routes.py); 0 means the default timeout."""


class PeerLink(BaseComponent):
    """The link to a manager on another node."""

    client: PeerClient
    address: str

    @asynccontextmanager
    async def open_session(self, hello: Hello) -> AsyncIterator[AsyncIterator[ManagerMessage]]:
        """Open a session stream, whose reads time out after `IDLE_TIMEOUT_S`."""
        stream = self.client.stream(
            self.address, routes.SESSION_PATH, hello, read_timeout_s=IDLE_TIMEOUT_S
        )
        async with stream as lines:
            yield (self._decode(line) async for line in lines)

    def _decode(self, line: bytes) -> ManagerMessage:
        """Decode a manager's message. Raises NodeUnreachable if it is malformed."""
        try:
            return MESSAGE_DECODER.decode(line)
        except msgspec.DecodeError as error:
            raise NodeUnreachable(self.address, f"unrecognized message: {error}") from error

    async def call(
        self, method: PeerMethod[RequestBody, Reply], request: RequestBody, timeout_s: float = 0
    ) -> Reply:
        return await self.client.call(self.address, method, request, timeout_s=timeout_s)


class LocalLink(BaseComponent):
    """The link of a manager's own agent, without a network."""

    dispatcher: NodeDispatcher
    broker: LogBroker
    node_id: str
    node_address: str  # without a port: the node's status shows it
    address: str = "local"

    def open_session(
        self, hello: Hello
    ) -> AbstractAsyncContextManager[AsyncIterator[ManagerMessage]]:
        return aclosing(self.dispatcher.serve_session(self.node_id, hello, self.node_address))

    async def call(
        self, method: PeerMethod[RequestBody, Reply], request: RequestBody, timeout_s: float = 0
    ) -> Reply:
        """Call the method's handler directly; `timeout_s` is ignored."""
        handler = routes.map_session_calls(self.dispatcher, self.broker)[method]
        return cast("Reply", await handler(self.node_id, request))


class ManagerPicker(BaseComponent):
    """Picks managers for an agent, preferring the local manager that `get_local` returns.

    The node's membership updates `addresses` and persists them across restarts.
    """

    client: PeerClient
    addresses: KnownManagers
    get_local: Callable[[], ManagerLink | None]
    _tried: set[str] = field(default_factory=set)

    def pick(self) -> ManagerLink:
        """Return the next manager; each is tried once before any is tried again.

        Raises NoManager if no manager is known.
        """
        local = self.get_local()
        if local is not None and local.address not in self._tried:
            return local
        addresses = self.addresses.list_in_order()
        for address in addresses:
            if address not in self._tried:
                return PeerLink(self.client, address)
        self._tried.clear()
        if local is not None:
            return local
        if not addresses:
            raise NoManager
        return PeerLink(self.client, addresses[0])

    def record_success(self, link: ManagerLink) -> None:
        """Record that this manager responded, so that all managers may be tried again."""
        self._tried.clear()
        self.addresses.record_success(link.address)

    def record_failure(self, link: ManagerLink) -> None:
        """Record that this manager failed, so that others are tried first."""
        self._tried.add(link.address)
        self.addresses.record_failure(link.address)

    def set_addresses(self, addresses: Sequence[str]) -> None:
        """Replace the known managers' addresses."""
        self.addresses.replace(addresses)

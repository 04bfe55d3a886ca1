"""An agent's links to managers: over the network (dispatcher/routes.py), or within the process.

A manager that says nothing for a while is as good as gone: it keeps the stream alive.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import aclosing, asynccontextmanager

import msgspec

from sampan.lib.concurrency.clock import NANOS
from sampan.swarm.agent.link import ManagerLink
from sampan.swarm.dispatcher import routes
from sampan.swarm.dispatcher.dispatcher import PERIOD_NS, NodeDispatcher
from sampan.swarm.dispatcher.logs import LogBroker
from sampan.swarm.dispatcher.sessions import KEEPALIVE_NS
from sampan.swarm.messages import DOWN, Down, Hello, LogLines, TaskReport, Welcome
from sampan.swarm.peer.client import KnownManagers as Addresses
from sampan.swarm.peer.client import NodeUnreachable, NoManager, PeerClient

SILENCE_S = 3 * KEEPALIVE_NS / NANOS


class PeerLink:
    """The link to a manager on another node."""

    def __init__(self, client: PeerClient, address: str) -> None:
        self._client = client
        self._address = address
        self._period_ns = PERIOD_NS

    @property
    def address(self) -> str:
        return self._address

    @asynccontextmanager
    async def session(self, hello: Hello) -> AsyncIterator[AsyncIterator[Down]]:
        stream = self._client.stream(self._address, routes.SESSION, hello, silence_s=SILENCE_S)
        async with stream as lines:
            yield self._decode_messages(lines)

    async def _decode_messages(self, lines: AsyncIterator[bytes]) -> AsyncIterator[Down]:
        async for line in lines:
            try:
                message = DOWN.decode(line)
            except msgspec.DecodeError as error:
                raise NodeUnreachable(
                    self._address, f"it says what isn't known: {error}"
                ) from error
            if isinstance(message, Welcome):
                self._period_ns = message.period_ns
            yield message

    async def beat(self, session: str) -> int:
        """Send a heartbeat, and return the nanoseconds until the next one is due."""
        timeout_s = max(1.0, self._period_ns / NANOS)
        self._period_ns = await self._client.call(
            self._address, routes.BEAT, routes.Beat(session), timeout_s=timeout_s
        )
        return self._period_ns

    async def passed(self, session: str, number: int) -> None:
        """Tell the manager that all messages before the barrier `number` were applied."""
        await self._client.call(self._address, routes.PASSED, routes.Passed(session, number))

    async def settled(self, session: str, revision: int) -> None:
        """Wait until no node routes to the tasks that were withdrawn at `revision`."""
        await self._client.call(self._address, routes.SETTLED, routes.Settled(session, revision))

    async def report(self, session: str, reports: Sequence[TaskReport]) -> None:
        asked = routes.Reported(session, tuple(reports))
        await self._client.call(self._address, routes.REPORT, asked)

    async def logs(self, session: str, lines: LogLines) -> bool:
        """Send log lines to the manager, and return whether they are still wanted."""
        return await self._client.call(self._address, routes.LOGS, routes.Logged(session, lines))


class PeerManagers:
    """Picks managers for an agent. `own` returns this node's own manager, which comes first.

    `addresses` is kept current by the node's membership, which keeps them for the next start too.
    """

    def __init__(
        self,
        client: PeerClient,
        addresses: Addresses,
        *,
        own: Callable[[], ManagerLink | None],
    ) -> None:
        self._client = client
        self._addresses = addresses
        self._own = own
        self._tried: set[str] = set()

    def pick(self) -> ManagerLink:
        """Return the next manager; each is tried once before any is tried again."""
        own = self._own()
        if own is not None and own.address not in self._tried:
            return own
        known = self._addresses.list_in_order()
        for address in known:
            if address not in self._tried:
                return PeerLink(self._client, address)
        self._tried.clear()
        if own is not None:
            return own
        if not known:
            raise NoManager
        return PeerLink(self._client, known[0])

    def answered(self, link: ManagerLink) -> None:
        """Note that this manager answered, so that all managers may be tried again."""
        self._tried.clear()
        self._addresses.answered(link.address)

    def failed(self, link: ManagerLink) -> None:
        """Note that this manager failed, so that others are tried first."""
        self._tried.add(link.address)
        self._addresses.failed(link.address)

    def learn(self, addresses: Sequence[str]) -> None:
        """Replace the known managers' addresses, if they changed."""
        if set(addresses) != set(self._addresses.addresses):
            self._addresses.replace(addresses)


class LocalLink:
    """The link of a manager's own agent, without a network."""

    def __init__(
        self, dispatcher: NodeDispatcher, broker: LogBroker, node_id: str, addr: str
    ) -> None:
        self._dispatcher = dispatcher
        self._broker = broker
        self._node_id = node_id
        self._addr = addr  # the node's own, without port: its status shows it

    @property
    def address(self) -> str:
        return "local"

    @asynccontextmanager
    async def session(self, hello: Hello) -> AsyncIterator[AsyncIterator[Down]]:
        stream = self._dispatcher.session(self._node_id, hello, self._addr)
        async with aclosing(stream) as messages:
            yield messages

    async def beat(self, session: str) -> int:
        """Pass a heartbeat on, and return the nanoseconds until the next one is due."""
        return await self._dispatcher.beat(self._node_id, session)

    async def passed(self, session: str, number: int) -> None:
        """Tell the dispatcher that all messages before the barrier `number` were applied."""
        self._dispatcher.passed(self._node_id, session, number)

    async def settled(self, session: str, revision: int) -> None:
        """Wait until no node routes to the tasks that were withdrawn at `revision`."""
        await self._dispatcher.settled(self._node_id, session, revision)

    async def report(self, session: str, reports: Sequence[TaskReport]) -> None:
        await self._dispatcher.report(self._node_id, session, reports)

    async def logs(self, session: str, lines: LogLines) -> bool:
        """Hand log lines to the log broker, and return whether they are still wanted."""
        return await self._broker.take(lines)

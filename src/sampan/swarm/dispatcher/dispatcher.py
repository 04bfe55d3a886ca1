"""The manager side of node sessions. Any manager can serve any node.

    store's commits --> sessions that they concern --> streams to nodes
    reports from nodes --> transactions                heartbeats --> expiry --> node down

`run` lasts as long as this node is a manager. `close` tells the nodes to reconnect elsewhere, which
takes less than a heartbeat period, so they are not marked down. The leader handles the nodes of a
dead manager (liveness.py).
"""

import asyncio
import logging
import secrets
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress

from msgspec.structs import replace

from sampan.errors import SampanError, Unavailable
from sampan.lib.concurrency.clock import Clock
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.assignments import Assignments
from sampan.swarm.dispatcher.barriers import Barriers, RemoteBarriers
from sampan.swarm.dispatcher.registration import Registrar
from sampan.swarm.dispatcher.report_writer import ReportWriter
from sampan.swarm.dispatcher.sessions import NodeSession, NoSuchSession, measure_stall_ns
from sampan.swarm.messages import (
    Hello,
    ManagerAddresses,
    ManagerMessage,
    ManagerShutdown,
    NodeUpdate,
    TaskReport,
)
from sampan.swarm.model import Node, NodeDescription, NodeStatus, Task, Volume
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.store.interface import ObjectMissing, Store, StoreAction, StoreCommit, StoreEvent
from sampan.swarm.store.tables import Tables

log = logging.getLogger(__name__)

DEFAULT_HEARTBEAT_NS = 5 * NANOS  # swarmkit's default
MIN_EXPIRY_CHECK_NS = NANOS // 4  # expiry is also checked at least once a period
CATCH_UP_TIMEOUT_S = 10.0  # wait for a replica that is behind the node's revision
POLL_INTERVAL_NS = NANOS // 50
SHUTDOWN_TIMEOUT_S = 1.0
STORE_UNRESPONSIVE_TIMEOUT_S = 10  # then nodes are sent to other managers


class NodeDispatcher:
    """Serves the sessions of nodes on one manager. `other_managers` lists its peers."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        other_managers: Callable[[], Sequence[RemoteBarriers]] = tuple,
        is_store_unresponsive: Callable[[], bool] = lambda: False,
    ) -> None:
        self._store = store
        self._clock = clock
        self._is_store_unresponsive = is_store_unresponsive
        self._registrar = Registrar(store, clock)
        self._reports = ReportWriter(store, clock)
        self._sessions: dict[str, NodeSession] = {}  # by node id
        self._networks: NetworkStates | None = None
        self._ready = asyncio.Event()
        self._closing = False
        self._seen_revision = 0  # the revision up to which sessions have been notified
        self.barriers = Barriers(
            sessions=lambda: list(self._sessions.values()),
            seen_revision=lambda: self._seen_revision,
            other_managers=other_managers,
            clock=clock,
        )

    # --- for the manager --------------------------------------------------------------------------

    async def run(self) -> None:
        """Follow commits, write reports and expire sessions until cancelled or the store closes."""
        async with background_tasks() as group:
            group.create_task(self._reports.run())
            group.create_task(self._expire_sessions())
            group.create_task(self._monitor_store_health())
            await self._watch_commits()

    async def close(self) -> None:
        """Reject new sessions, and end open sessions with `ManagerShutdown`."""
        self._closing = True
        await self._disconnect_all()

    async def _monitor_store_health(self) -> None:
        """Disconnect all nodes once etcd has been unresponsive for `STORE_UNRESPONSIVE_TIMEOUT_S`.

        They would get no new tasks here. Runs until cancelled.
        """
        unresponsive_s = 0
        while True:
            # No other manager to send them to.
            polls_slowly = not unresponsive_s and not self.barriers.other_managers()
            await self._clock.sleep(DEFAULT_HEARTBEAT_NS if polls_slowly else NANOS)
            unresponsive_s = unresponsive_s + 1 if self._is_store_unresponsive() else 0
            if unresponsive_s >= STORE_UNRESPONSIVE_TIMEOUT_S and self._sessions:
                log.warning(fields("dispatcher.store_silent", nodes=len(self._sessions)))
                await self._disconnect_all()

    async def _disconnect_all(self) -> None:
        """End all sessions with `ManagerShutdown`, without marking their nodes as down.

        Waits up to `SHUTDOWN_TIMEOUT_S` for their streams to close.
        """
        sessions = list(self._sessions.values())
        self._sessions.clear()
        for session in sessions:
            session.send(ManagerShutdown())
        with suppress(TimeoutError):
            async with asyncio.timeout(SHUTDOWN_TIMEOUT_S):
                for session in sessions:
                    await session.stream_closed.wait()
        for session in sessions:
            session.end()

    async def list_sessions(self) -> dict[str, int]:
        """Return the nodes that have a session here, each with its session's `since_ns`."""
        return {
            node_id: session.since_ns
            for node_id, session in self._sessions.items()
            if not session.ended
        }

    def find_session(self, node_id: str) -> NodeSession | None:
        """Return the node's session; None if it has none, or it has ended."""
        session = self._sessions.get(node_id)
        return None if session is None or session.ended else session

    # --- for nodes --------------------------------------------------------------------------------

    async def serve_session(
        self, node_id: str, hello: Hello, addr: str
    ) -> AsyncGenerator[ManagerMessage, None]:
        """Mark the node as ready, replace any previous session, and stream its messages.

        Raises Unavailable during shutdown, and ObjectMissing if the node is not a member.
        """
        session = await self._open_session(node_id, hello, addr)
        node = self._store.tables.find(Node, node_id)
        if node is None:
            raise ObjectMissing("node", node_id)
        async with aclosing(session.stream(NodeUpdate(node=node), self._list_managers())) as stream:
            async for message in stream:
                yield message

    async def handle_heartbeat(self, node_id: str, session_id: str) -> int:
        """Extend a session and return the heartbeat period in ns. Raises NoSuchSession."""
        session = self._get_session(node_id, session_id)
        session.period_ns = get_heartbeat_period_ns(self._store.tables)
        session.touch()
        return session.period_ns

    async def report(self, node_id: str, session_id: str, reports: Sequence[TaskReport]) -> None:
        """Store a node's task statuses durably. Raises NoSuchSession, NoQuorum."""
        self._get_session(node_id, session_id)
        await self._reports.write(node_id, reports)

    async def ack_barrier(self, node_id: str, session_id: str, number: int) -> None:
        """Record the node's acknowledgement of a barrier. Raises NoSuchSession."""
        self._get_session(node_id, session_id).ack_barrier(number)

    async def wait_for_withdrawal(self, node_id: str, session_id: str, revision: int) -> None:
        """Wait until no node routes to tasks withdrawn at this revision. Raises NoSuchSession."""
        self._get_session(node_id, session_id)
        await self.barriers.wait_applied_everywhere(revision)

    # --- inside -----------------------------------------------------------------------------------

    async def _open_session(self, node_id: str, hello: Hello, addr: str) -> NodeSession:
        """Mark the node as ready, and start a session for it that ends any old one.

        First waits for the dispatcher to run, and briefly for the replica to reach the node's
        revision. Raises Unavailable during shutdown, and ObjectMissing for an unknown node.
        """
        await self._ready.wait()
        if self._closing:
            raise Unavailable("the manager is shutting down")
        await self._wait_for_revision(hello.revision)
        since_ns = await self._registrar.mark_ready(node_id, hello, addr)
        assert self._networks is not None
        session = NodeSession(
            identifier=secrets.token_hex(12),
            node_id=node_id,
            since_ns=since_ns,
            period_ns=get_heartbeat_period_ns(self._store.tables),
            assignments=Assignments(node_id, self._store.tables, self._networks),
            clock=self._clock,
            supports_barriers=hello.barriers,
        )
        if (old := self._sessions.get(node_id)) is not None:
            old.end()
        self._sessions[node_id] = session
        log.info(fields("dispatcher.session", node=node_id, addr=addr))
        return session

    async def _wait_for_revision(self, revision: int) -> None:
        """Wait up to CATCH_UP_TIMEOUT_S for the replica to reach `revision`; ignore a timeout."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_TIMEOUT_S):
                while self._store.tables.revision < revision:
                    await self._clock.sleep(POLL_INTERVAL_NS)

    def _get_session(self, node_id: str, session_id: str) -> NodeSession:
        """Return the node's live session with this id, or raise NoSuchSession."""
        session = self.find_session(node_id)
        if session is None or session.id != session_id:
            raise NoSuchSession
        return session

    def _list_managers(self) -> ManagerAddresses:
        """Return the message that lists the addresses of all managers, sorted."""
        nodes = self._store.tables.all(Node)
        return ManagerAddresses(
            addresses=tuple(sorted(node.manager.addr for node in nodes if node.manager is not None))
        )

    # --- the store's commits ----------------------------------------------------------------------

    async def _watch_commits(self) -> None:
        """Watch the store, and pass its changes and new lists of managers on to the sessions.

        First builds the network states and lets sessions open. Returns when the store closes.
        """
        with self._store.watch() as commits:
            self._networks = NetworkStates(self._store.tables)
            self._seen_revision = self._store.tables.revision
            managers = self._list_managers()
            self._ready.set()
            async for commit in commits:
                self._notify_sessions(commit)
                self._seen_revision = commit.revision
                if commit.touches(Node) and (current := self._list_managers()) != managers:
                    managers = current
                    for session in self._sessions.values():
                        session.send(managers)

    def _notify_sessions(self, commit: StoreCommit) -> None:
        """Wake the sessions that a commit may concern, after applying it to the network states.

        A task or node concerns only that node's session, and a volume none. Any other object, or a
        changed network state, concerns all.
        """
        assert self._networks is not None
        affects_all = bool(self._networks.apply_commit(commit))
        for event in commit.events:
            item = event.item
            if isinstance(item, Task):
                if (task_session := self._sessions.get(item.node_id)) is not None:
                    task_session.mark_stale()
            elif isinstance(item, Node):
                self._handle_node_event(event, item)
            elif not isinstance(item, Volume):
                affects_all = True
        if affects_all:
            for session in self._sessions.values():
                session.mark_stale()

    def _handle_node_event(self, event: StoreEvent, node: Node) -> None:
        """Send a changed node its record, and mark its assignments as stale.

        Ends the session instead if the node was removed or has a newer status than the session.
        Changes of only its status or description are ignored.
        """
        session = self._sessions.get(node.id)
        if session is None:
            return
        is_removed = event.action is StoreAction.REMOVED
        if is_removed or node.status.since_ns > session.since_ns:
            # The node was removed, moved to another manager, or marked down by a leader that could
            # not reach this manager. A live node registers again.
            session.end()
            del self._sessions[node.id]
        elif event.old is None or _strip_session_data(node) != _strip_session_data(event.old):
            session.send(NodeUpdate(node=node))
            session.mark_stale()

    # --- expiry -----------------------------------------------------------------------------------

    async def _expire_sessions(self) -> None:
        """End sessions with overdue heartbeats and mark their nodes as down, until cancelled.

        Stalls of this process extend the deadlines.
        """
        while True:
            now_ns = self._clock.monotonic_ns()
            remaining = (session.expires_ns - now_ns for session in self._sessions.values())
            delay_ns = min(
                [get_heartbeat_period_ns(self._store.tables), DEFAULT_HEARTBEAT_NS, *remaining]
            )
            stall_ns = await measure_stall_ns(self._clock, max(delay_ns, MIN_EXPIRY_CHECK_NS))
            for session in list(self._sessions.values()):
                session.expires_ns += stall_ns
                if session.expires_ns <= self._clock.monotonic_ns():
                    await self._expire_session(session)

    async def _expire_session(self, session: NodeSession) -> None:
        """End the session and mark its node as down; a failure is logged and retried later."""
        session.end()
        try:
            await self._registrar.mark_down(session.node_id, session.since_ns)
        except SampanError as error:  # no quorum; the next expiry check retries
            log.warning(fields("dispatcher.not_marked", node=session.node_id, why=error.message))
            return
        if self._sessions.get(session.node_id) is session:
            del self._sessions[session.node_id]
        log.warning(fields("dispatcher.heartbeat_failure", node=session.node_id))


def _strip_session_data(item: object) -> object:
    """Return the node without its version, update time, status and description."""
    assert isinstance(item, Node)
    return replace(
        item, version=0, updated_ns=0, status=NodeStatus(), description=NodeDescription()
    )


def get_heartbeat_period_ns(tables: Tables) -> int:
    """Return the cluster's heartbeat period, or `DEFAULT_HEARTBEAT_NS` if it is unset."""
    cluster = tables.cluster
    return (cluster.spec.Dispatcher.HeartbeatPeriod if cluster else 0) or DEFAULT_HEARTBEAT_NS

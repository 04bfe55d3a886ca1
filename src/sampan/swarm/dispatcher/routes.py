"""The dispatcher's routes: sessions for nodes, and session lists and logs for other managers.

SESSION_PATH (a `Hello`) and READ_LOGS_PATH (a `ReadLogsRequest`) respond with streams of JSON
lines. A node is identified by its certificate alone.
"""

from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from types import NoneType
from typing import Any

import msgspec
from aiohttp import web

from sampan.lib.units import NANOS
from sampan.swarm.dispatcher.barriers import BARRIER_TIMEOUT_NS
from sampan.swarm.dispatcher.dispatcher import NodeDispatcher
from sampan.swarm.dispatcher.logs import LogBroker, NodeNotConnected
from sampan.swarm.messages import Hello, LogLines, TaskLogOptions, TaskReport
from sampan.swarm.peer.client import PeerClient
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS, MEMBERS, PeerCall, PeerRoute

SESSION_PATH = "/dispatcher/session"
READ_LOGS_PATH = "/dispatcher/logs/read"


class HeartbeatRequest(msgspec.Struct, frozen=True):
    session: str


class ReportRequest(msgspec.Struct, frozen=True):
    session: str
    reports: tuple[TaskReport, ...]


class BarrierAck(msgspec.Struct, frozen=True):
    session: str
    number: int


class WithdrawalRequest(msgspec.Struct, frozen=True):
    session: str
    revision: int


class PublishLogsRequest(msgspec.Struct, frozen=True):
    session: str
    lines: LogLines


class ReadLogsRequest(msgspec.Struct, frozen=True):
    node: str
    tasks: tuple[str, ...]
    options: TaskLogOptions


HEARTBEAT = PeerMethod("/dispatcher/beat", HeartbeatRequest, int)  # the period in nanoseconds
# Outlasts an election.
REPORT = PeerMethod("/dispatcher/report", ReportRequest, NoneType, timeout_s=15)
ACK_BARRIER = PeerMethod("/dispatcher/passed", BarrierAck, NoneType)
WAIT_FOR_WITHDRAWAL = PeerMethod("/dispatcher/settled", WithdrawalRequest, NoneType)
# A slow reader delays the response.
PUBLISH_LOGS = PeerMethod("/dispatcher/logs", PublishLogsRequest, bool, timeout_s=3600)
LIST_SESSIONS = PeerMethod("/dispatcher/claims", NoneType, dict[str, int], MANAGERS)
WAIT_APPLIED = PeerMethod("/dispatcher/settle", int, NoneType, MANAGERS, BARRIER_TIMEOUT_NS / NANOS)


def map_session_calls(
    dispatcher: NodeDispatcher, broker: LogBroker
) -> dict[PeerMethod[Any, Any], Callable[[str, Any], Awaitable[object]]]:  # each has its types
    """Return the function that serves each call of a node in session, given the node's id."""
    return {
        HEARTBEAT: lambda node, request: dispatcher.handle_heartbeat(node, request.session),
        REPORT: lambda node, request: dispatcher.report(node, request.session, request.reports),
        ACK_BARRIER: lambda node, request: dispatcher.ack_barrier(
            node, request.session, request.number
        ),
        WAIT_FOR_WITHDRAWAL: lambda node, request: dispatcher.wait_for_withdrawal(
            node, request.session, request.revision
        ),
        PUBLISH_LOGS: lambda _, request: broker.publish(request.lines),
    }


def make_dispatcher_routes(dispatcher: NodeDispatcher, broker: LogBroker) -> list[PeerRoute]:
    """Return the routes for members' sessions and their calls, and the manager-only routes.

    Managers may read logs, list sessions and wait for barriers. Reading logs raises
    NodeNotConnected if the node has no session here.
    """

    async def serve_session(call: PeerCall) -> web.StreamResponse:
        hello = await call.read_body(Hello)
        async with aclosing(
            dispatcher.serve_session(call.node_id, hello, call.remote_address)
        ) as messages:
            return await call.respond_stream(_encode_lines(messages))

    async def serve_logs(call: PeerCall) -> web.StreamResponse:
        request = await call.read_body(ReadLogsRequest)
        if dispatcher.find_session(request.node) is None:
            raise NodeNotConnected(request.node)
        async with aclosing(broker.read(request.node, request.tasks, request.options)) as batches:
            return await call.respond_stream(_encode_lines(batches), first=b"")

    return [
        PeerRoute("POST", SESSION_PATH, MEMBERS, serve_session),
        PeerRoute("POST", READ_LOGS_PATH, MANAGERS, serve_logs),
        *(
            method.route(handler)
            for method, handler in map_session_calls(dispatcher, broker).items()
        ),
        LIST_SESSIONS.route(lambda *_: dispatcher.list_sessions()),
        WAIT_APPLIED.route(lambda _, revision: dispatcher.barriers.wait_applied(revision)),
    ]


async def _encode_lines(values: AsyncIterator[object]) -> AsyncIterator[bytes]:
    async for value in values:
        yield msgspec.json.encode(value) + b"\n"


class RemoteDispatcher:
    """A client for another manager's dispatcher: its sessions, logs and barriers."""

    def __init__(self, client: PeerClient, address: str) -> None:
        self._client = client
        self._address = address

    async def list_sessions(self) -> Mapping[str, int]:
        """Return the start time of each session that this manager has, by node id."""
        return await self._client.call(self._address, LIST_SESSIONS, None)

    async def wait_applied(self, revision: int) -> None:
        """Wait until the nodes in session with this manager have applied `revision`."""
        await self._client.call(self._address, WAIT_APPLIED, revision)

    async def read(
        self, node_id: str, tasks: Sequence[str], options: TaskLogOptions
    ) -> AsyncGenerator[LogLines, None]:
        """Stream the log batches of a node that has its session with that manager."""
        request = ReadLogsRequest(node_id, tuple(tasks), options)
        async with self._client.stream(self._address, READ_LOGS_PATH, request) as lines:
            async for line in lines:
                yield msgspec.json.decode(line, type=LogLines)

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
from sampan.swarm.dispatcher.barriers import PATIENCE_NS
from sampan.swarm.dispatcher.dispatcher import NodeDispatcher
from sampan.swarm.dispatcher.logs import LogBroker, NodeNotHere
from sampan.swarm.messages import Hello, LogLines, TaskLogOptions, TaskReport
from sampan.swarm.peer.client import PeerClient
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS, MEMBERS, PeerCall, PeerRoute

SESSION = "/dispatcher/session"
READ_LOGS = "/dispatcher/logs/read"


class HeartbeatRequest(msgspec.Struct, frozen=True):
    session: str


class Reported(msgspec.Struct, frozen=True):
    session: str
    reports: tuple[TaskReport, ...]


class Passed(msgspec.Struct, frozen=True):
    session: str
    number: int


class Settled(msgspec.Struct, frozen=True):
    session: str
    revision: int


class Logged(msgspec.Struct, frozen=True):
    session: str
    lines: LogLines


class LogsAsked(msgspec.Struct, frozen=True):
    node: str
    tasks: tuple[str, ...]
    options: TaskLogOptions


BEAT = PeerMethod("/dispatcher/beat", HeartbeatRequest, int)  # the period in nanoseconds
REPORT = PeerMethod("/dispatcher/report", Reported, NoneType, timeout_s=15)  # outlasts an election
PASSED = PeerMethod("/dispatcher/passed", Passed, NoneType)
SETTLED = PeerMethod("/dispatcher/settled", Settled, NoneType)
# A slow reader delays the response.
LOGS = PeerMethod("/dispatcher/logs", Logged, bool, timeout_s=3600)
CLAIMS = PeerMethod("/dispatcher/claims", NoneType, dict[str, int], MANAGERS)
SETTLE = PeerMethod("/dispatcher/settle", int, NoneType, MANAGERS, PATIENCE_NS / NANOS)


def map_session_calls(
    dispatcher: NodeDispatcher, broker: LogBroker
) -> dict[PeerMethod[Any, Any], Callable[[str, Any], Awaitable[object]]]:  # each has its types
    """Return the function that serves each call of a node in session, given the node's id."""
    return {
        BEAT: lambda node, asked: dispatcher.beat(node, asked.session),
        REPORT: lambda node, asked: dispatcher.report(node, asked.session, asked.reports),
        PASSED: lambda node, asked: dispatcher.passed(node, asked.session, asked.number),
        SETTLED: lambda node, asked: dispatcher.settled(node, asked.session, asked.revision),
        LOGS: lambda _, asked: broker.take(asked.lines),
    }


def make_dispatcher_routes(dispatcher: NodeDispatcher, broker: LogBroker) -> list[PeerRoute]:
    async def serve_session(call: PeerCall) -> web.StreamResponse:
        hello = await call.body(Hello)
        async with aclosing(dispatcher.session(call.node_id, hello, call.remote_address)) as told:
            return await call.answer_stream(_encode_lines(told))

    async def serve_logs(call: PeerCall) -> web.StreamResponse:
        asked = await call.body(LogsAsked)
        if dispatcher.find_session(asked.node) is None:
            raise NodeNotHere(asked.node)
        async with aclosing(broker.read(asked.node, asked.tasks, asked.options)) as batches:
            return await call.answer_stream(_encode_lines(batches), first=b"")

    return [
        PeerRoute("POST", SESSION, MEMBERS, serve_session),
        PeerRoute("POST", READ_LOGS, MANAGERS, serve_logs),
        *(method.route(serve) for method, serve in map_session_calls(dispatcher, broker).items()),
        CLAIMS.route(lambda *_: dispatcher.claims()),
        SETTLE.route(lambda _, revision: dispatcher.settling.settle(revision)),
    ]


async def _encode_lines(values: AsyncIterator[object]) -> AsyncIterator[bytes]:
    async for value in values:
        yield msgspec.json.encode(value) + b"\n"


class OtherManager:
    """A client for another manager's dispatcher: its sessions, logs and barriers."""

    def __init__(self, client: PeerClient, address: str) -> None:
        self._client = client
        self._address = address

    async def claims(self) -> Mapping[str, int]:
        """Return the start time of each session that this manager has, by node id."""
        return await self._client.call(self._address, CLAIMS, None)

    async def settle(self, revision: int) -> None:
        """Wait until the nodes in session with this manager have applied `revision`."""
        await self._client.call(self._address, SETTLE, revision)

    async def read(
        self, node_id: str, tasks: Sequence[str], options: TaskLogOptions
    ) -> AsyncGenerator[LogLines, None]:
        asked = LogsAsked(node_id, tuple(tasks), options)
        async with self._client.stream(self._address, READ_LOGS, asked) as lines:
            async for line in lines:
                yield msgspec.json.decode(line, type=LogLines)

"""The name server of one sandbox: sockets in its namespace, answered on the event loop.

Containers query 127.0.0.11:53. A rule in the sandbox redirects that to our sockets' high ports, so
a container can still bind port 53 itself. Container names are answered here; other queries and
their responses are relayed unchanged, over the client's protocol (UDP or TCP). The servers are
tried in order. Each query has its own socket, and thus an unpredictable source port.

    upstream      host's servers, queried from the host's namespace
    explicit      `--dns` servers, queried from the sandbox: what the container itself can reach

A `SandboxResolver` belongs to the event loop. Its sockets keep the namespace alive: call `aclose`
before the sandbox is removed.
"""

import asyncio
import logging
import socket
import struct
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Protocol

from sampan.lib.log import fields
from sampan.network.dns import dns
from sampan.network.dns.lookups import LookupHistory
from sampan.network.dns.table import DnsView, NameTable
from sampan.network.slots import SocketSlots

log = logging.getLogger(__name__)

PORT = 53
UPSTREAM_TIMEOUT_S = 2.0  # per server
IDLE_TIMEOUT_S = 10.0  # timeout for a TCP client that neither sends nor reads
MAX_TCP_CLIENTS = 64  # concurrent TCP clients: each costs the daemon a descriptor
MAX_FORWARDS = 1024  # concurrent upstream queries; more are refused
SHARE_INTERVAL_S = 5.0  # per interval, each answer is shared once, for up to MAX_SHARED questions
MAX_SHARED = 64
_BATCH_SIZE = 64  # packets answered before yielding to the event loop
_ACCEPT_BATCH_SIZE = 4  # per loop iteration: a refused connection keeps its descriptor for a while
_PACKET_BYTES = 65535

_Exchange = Callable[[socket.socket, tuple[str, int], bytes], Awaitable[bytes]]
OpenSocket = Callable[[socket.AddressFamily, socket.SocketKind], socket.socket]


class QueryFilter(Protocol):
    """The DNS part of an egress allowlist. Its rules accept sockets that have `socket_mark`."""

    socket_mark: int

    def filter_query(self, packet: bytes, question: dns.DnsQuestion) -> bytes | None:
        """Return the query to send upstream, or None to answer that the name does not exist."""

    def observe_answer(self, question: dns.DnsQuestion, response: bytes) -> None:
        """Take note of a local or upstream answer, before the client gets it."""


def open_host_socket(family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
    """Return a non-blocking socket in the daemon's own namespace."""
    return socket.socket(family, kind | socket.SOCK_NONBLOCK)


class SandboxResolver:
    """A sandbox's name server. It owns the bound, non-blocking sockets `udp` and `tcp`.

    `share` receives local answers, for a cache that serves them while the daemon is down.
    """

    def __init__(
        self,
        *,
        udp: socket.socket,
        tcp: socket.socket,
        names: NameTable,
        view: Callable[[], DnsView],
        servers: Callable[[], Sequence[str]],
        open_socket: OpenSocket,
        slots: SocketSlots,
        share: Callable[[socket.socket, bytes], None],
        query_filter: QueryFilter | None = None,
    ) -> None:
        self._filter = query_filter
        self.lookups = LookupHistory(frozenset({tcp.getsockname()[1]}))
        self._share = share
        self._shared: set[dns.DnsQuestion] = set()
        self._interval_start_s = 0.0
        self._slots = slots
        self._udp = udp
        self._tcp = tcp
        self._names = names
        self._view = view
        self._servers = servers
        self._open_socket = open_socket
        self._tasks: set[asyncio.Task[None]] = set()
        self._server: asyncio.Server | None = None
        self._client_count = 0

    async def start(self) -> None:
        """Start serving UDP and TCP queries on the running event loop."""
        asyncio.get_running_loop().add_reader(self._udp.fileno(), self._on_readable)
        self._server = await asyncio.start_server(
            self._serve_tcp, sock=self._tcp, backlog=_ACCEPT_BATCH_SIZE
        )
        self._tcp.listen()  # restore the kernel's backlog, which asyncio also reduced

    async def aclose(self) -> None:
        """Stop serving, cancel pending queries and TCP clients, and close both sockets."""
        asyncio.get_running_loop().remove_reader(self._udp.fileno())
        self._udp.close()
        if self._server:
            self._server.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tcp.close()

    def _track(self, task: "asyncio.Task[None]") -> None:
        """Track a task that holds a socket slot, and release the slot when it finishes."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: self._slots.release())

    def _resolve_locally(self, packet: bytes, question: dns.DnsQuestion) -> bytes | None:
        response = dns.resolve_locally(packet, question, self._names, self._view())
        if response and self._filter:
            self._filter.observe_answer(question, response)
        return response

    # --- UDP ----------------------------------------------------------------------------

    def _on_readable(self) -> None:
        """Answer a batch of waiting UDP queries, relaying unknown names upstream.

        Local answers are truncated to fit and passed to `share`. Invalid packets are dropped.
        Queries over the forwarding limit get SERVFAIL.
        """
        for _ in range(_BATCH_SIZE):
            try:
                packet, client = self._udp.recvfrom(_PACKET_BYTES)
            except OSError:  # no more packets, or an ICMP error for an earlier response
                return
            question = dns.parse_question(packet)
            if question is None:
                continue
            response = self._resolve_locally(packet, question)
            self.lookups.record(question, response)  # a forwarded name is unresolved for now
            if response is not None:
                self._send(response := dns.truncate(response, question), client)
                self._share_throttled(question, response)
            elif len(self._tasks) < MAX_FORWARDS and self._slots.try_acquire(len(self._tasks)):
                self._track(asyncio.create_task(self._forward_udp(packet, question, client)))
            else:
                self._send(dns.build_servfail(packet, question), client)

    def _share_throttled(self, question: dns.DnsQuestion, response: bytes) -> None:
        """Pass the answer to `share`, at most once per question and `SHARE_INTERVAL_S`.

        After `MAX_SHARED` questions in one interval, further answers are not shared.
        """
        if time.monotonic() - self._interval_start_s > SHARE_INTERVAL_S:
            self._shared = set()
            self._interval_start_s = time.monotonic()
        if question not in self._shared and len(self._shared) < MAX_SHARED:
            self._shared.add(question)
            self._share(self._udp, response)

    def _send(self, packet: bytes, client: tuple[str, int]) -> None:
        """Send a UDP response, ignoring socket errors."""
        with suppress(OSError):  # the client retries if it still exists
            self._udp.sendto(packet, client)

    async def _forward_udp(
        self, packet: bytes, question: dns.DnsQuestion, client: tuple[str, int]
    ) -> None:
        """Relay a query upstream and send the client the response, or SERVFAIL without one."""
        response = await self._forward(packet, question, socket.SOCK_DGRAM, _exchange_udp)
        self.lookups.record(question, response)
        self._send(response or dns.build_servfail(packet, question), client)

    # --- TCP ----------------------------------------------------------------------------

    async def _serve_tcp(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Answer a TCP client until it disconnects or idles; close it at once if over a limit.

        An invalid query or a socket error also closes the connection.
        """
        task = asyncio.current_task()
        assert task is not None
        if self._client_count >= MAX_TCP_CLIENTS or not self._slots.try_acquire(len(self._tasks)):
            writer.close()
            return
        self._track(task)
        self._client_count += 1
        try:
            while True:
                async with asyncio.timeout(IDLE_TIMEOUT_S):
                    packet = await _read_message(reader)
                response = await self._answer_tcp(packet)
                if response is None:
                    return
                writer.write(struct.pack(">H", len(response)) + response)
                async with asyncio.timeout(IDLE_TIMEOUT_S):
                    await writer.drain()
        except (OSError, EOFError, TimeoutError):  # the client disconnected or timed out
            return
        finally:
            writer.close()
            self._client_count -= 1

    async def _answer_tcp(self, packet: bytes) -> bytes | None:
        """Return the local or upstream response, or else SERVFAIL; None for an invalid query."""
        question = dns.parse_question(packet)
        if question is None:
            return None
        response = self._resolve_locally(packet, question)
        if response is None:
            response = await self._forward(packet, question, socket.SOCK_STREAM, _exchange_tcp)
        self.lookups.record(question, response)
        return response or dns.build_servfail(packet, question)

    # --- outside ------------------------------------------------------------------------

    async def _forward(
        self, packet: bytes, question: dns.DnsQuestion, kind: socket.SocketKind, exchange: _Exchange
    ) -> bytes | None:
        """Return the upstream response, or NXDOMAIN if the filter does not let the name out."""
        if self._filter is None:
            return await self._query_upstream(packet, kind, exchange)
        query = self._filter.filter_query(packet, question)
        if query is None:  # REFUSED would end musl's search list
            return dns.build_response(packet, question, code=dns.NXDOMAIN)
        if response := await self._query_upstream(query, kind, exchange):
            response = dns.restore_question(response, packet, question)
            self._filter.observe_answer(question, response)
        return response

    async def _query_upstream(
        self, packet: bytes, kind: socket.SocketKind, exchange: _Exchange
    ) -> bytes | None:
        """Query the upstream servers in order; return the first good response, else the last one.

        Returns None if no server responds. Errors are only logged.
        """
        response: bytes | None = None
        for server in self._servers():
            try:
                family = socket.AF_INET6 if ip_address(server).version == 6 else socket.AF_INET
                with self._open_socket(family, kind) as sock:
                    async with asyncio.timeout(UPSTREAM_TIMEOUT_S):
                        response = await exchange(sock, (server, PORT), packet)
                if not dns.is_failure(response):
                    return response
            except (OSError, EOFError, TimeoutError, ValueError) as error:
                reason = str(error) or type(error).__name__
                log.debug(fields("dns.server_failed", server=server, reason=reason))
        return response


async def _exchange_udp(sock: socket.socket, server: tuple[str, int], packet: bytes) -> bytes:
    """Send a query and return the first response with the same id. Has no timeout."""
    loop = asyncio.get_running_loop()
    await loop.sock_connect(sock, server)
    await loop.sock_sendall(sock, packet)
    while True:
        response = await loop.sock_recv(sock, _PACKET_BYTES)
        if response[:2] == packet[:2]:  # else a late or forged answer: the right one may follow
            return response


async def _exchange_tcp(sock: socket.socket, server: tuple[str, int], packet: bytes) -> bytes:
    """Send a query over TCP and return the response. Closes `sock` once connected."""
    loop = asyncio.get_running_loop()
    await loop.sock_connect(sock, server)
    reader, writer = await asyncio.open_connection(sock=sock)
    try:
        writer.write(struct.pack(">H", len(packet)) + packet)
        await writer.drain()
        return await _read_message(reader)
    finally:
        writer.close()


async def _read_message(reader: asyncio.StreamReader) -> bytes:
    """Read one length-prefixed DNS message from a TCP stream."""
    (length,) = struct.unpack(">H", await reader.readexactly(2))
    return await reader.readexactly(length)

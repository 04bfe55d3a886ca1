"""The userland TCP proxy, for connections to published ports that NAT rules can't translate.

It serves clients on the host's ::1, IPv6 clients of IPv4-only containers (for which dockerd runs a
process per port), and all clients of `proxy_protocol` ports. It uses the sockets that reserve the
ports; translated packets never reach them. A relay runs on the event loop and costs nothing while
idle. It stops and restarts with the daemon; the rules don't depend on it.

The PROXY protocol (haproxy.org, proxy-protocol.txt) sends the client's address to the upstream
program, once, before the client's bytes: version 1 in a line of text, version 2 in a binary header.
"""

import asyncio
import errno
import logging
import socket
import struct
from collections.abc import Callable
from ipaddress import ip_address

from sampan.lib.log import fields
from sampan.network.slots import SocketSlots

log = logging.getLogger(__name__)

CONNECT_TIMEOUT_S = 10.0
ACCEPT_RETRY_DELAY_S = 1.0
REFUSED_RETRY_TIMEOUT_S = 5.0  # a container that has just started may not be listening yet
_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_VERSION_AND_COMMAND = 0x21  # 2, PROXY
_STREAM = {4: 0x11, 6: 0x21}  # TCP over IPv4, IPv6


class TcpRelay:
    """A TCP proxy that owns the listening socket `listener`.

    `target` returns the container's address, or "". `proxy_protocol` is the PROXY protocol version,
    or 0 for none.
    """

    def __init__(
        self,
        listener: socket.socket,
        port: int,
        target: Callable[[], str],
        slots: SocketSlots,
        *,
        proxy_protocol: int = 0,
    ) -> None:
        self._proxy_protocol = proxy_protocol
        self._listener = listener
        self.port = port
        self._target = target
        self._slots = slots
        self._loop = asyncio.get_running_loop()
        self._clients: set[asyncio.Task[None]] = set()

    def start(self) -> None:
        self._loop.add_reader(self._listener, self._accept)

    def close_listener(self) -> None:
        """Close the listening socket; established connections continue."""
        if self._listener.fileno() >= 0:
            self._loop.remove_reader(self._listener)
            self._listener.close()

    async def aclose(self) -> None:
        """Close the listening socket, and abort all connections."""
        self.close_listener()
        for task in self._clients:
            task.cancel()
        await asyncio.gather(*self._clients, return_exceptions=True)

    def _accept(self) -> None:
        """Accept and serve one client, or pause accepting while no descriptor is free."""
        if not self._slots.try_acquire(len(self._clients)):
            self._loop.remove_reader(self._listener)  # clients wait in the kernel's queue
            self._slots.call_when_free(self._resume_accepting)
            return
        try:
            client, _ = self._listener.accept()
        except OSError as error:
            self._slots.release()
            if error.errno in {errno.EMFILE, errno.ENFILE}:  # the client is still waiting
                self._loop.remove_reader(self._listener)
                self._loop.call_later(ACCEPT_RETRY_DELAY_S, self._resume_accepting)
            return
        client.setblocking(False)
        task = self._loop.create_task(self._serve(client))
        self._clients.add(task)
        task.add_done_callback(self._release)

    def _release(self, task: "asyncio.Task[None]") -> None:
        """Forget a finished client's task, and release its slot."""
        self._clients.discard(task)
        self._slots.release()

    def _resume_accepting(self) -> None:
        """Resume accepting clients, unless the listening socket is closed."""
        if self._listener.fileno() >= 0:
            self.start()

    async def _serve(self, client: socket.socket) -> None:
        """Proxy one client to the container, then close both connections; log failures.

        Sends the PROXY protocol header first, if it is enabled.
        """
        downstream = RelayPeer()
        upstream = RelayPeer()
        downstream.other = upstream
        upstream.other = downstream
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                await self._connect(upstream)
            if self._proxy_protocol and upstream.transport:
                upstream.transport.write(render_proxy_header(self._proxy_protocol, client))
            await self._loop.connect_accepted_socket(lambda: downstream, client)
            await downstream.closed
            await upstream.closed
        except (OSError, TimeoutError) as error:
            log.debug(fields("relay.failed", port=self.port, reason=error or "timeout"))
        finally:
            for peer in (downstream, upstream):
                peer.abort()
            client.close()

    async def _connect(self, upstream: "RelayPeer") -> None:
        """Connect to the container, retrying refusals for `REFUSED_RETRY_TIMEOUT_S`.

        The client is already accepted, so it would not see the refusal.
        """
        deadline = self._loop.time() + REFUSED_RETRY_TIMEOUT_S
        while True:
            try:
                await self._loop.create_connection(lambda: upstream, self._target(), self.port)
            except ConnectionRefusedError:
                if self._loop.time() > deadline:
                    raise
                await asyncio.sleep(0.1)
            else:
                return


class RelayPeer(asyncio.Protocol):
    """One side of a proxied connection; forwards data to the other side with backpressure."""

    other: "RelayPeer"

    def __init__(self) -> None:
        self.closed = asyncio.get_running_loop().create_future()
        self.transport: asyncio.Transport | None = None
        self.got_eof = False  # EOF was received

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Store the transport; reading pauses until both sides are connected."""
        assert isinstance(transport, asyncio.Transport)
        self.transport = transport
        if self.other.transport:
            self.other.transport.resume_reading()
        else:
            transport.pause_reading()

    def data_received(self, data: bytes) -> None:
        if self.other.transport:
            self.other.transport.write(data)

    def eof_received(self) -> bool:
        """Forward the EOF to the other side; return False, to close, once both sides sent EOF."""
        self.got_eof = True
        if self.other.transport:
            self.other.transport.write_eof()
        return not self.other.got_eof

    def pause_writing(self) -> None:
        if self.other.transport:
            self.other.transport.pause_reading()

    def resume_writing(self) -> None:
        if self.other.transport:
            self.other.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        """Close the other side once its buffer is flushed, and complete `closed`."""
        if self.other.transport:
            self.other.transport.close()  # flushes buffered data first
        if not self.closed.done():
            self.closed.set_result(None)

    def abort(self) -> None:
        if self.transport:
            self.transport.abort()


def render_proxy_header(version: int, client: socket.socket) -> bytes:
    """Return the PROXY protocol's header, of version 1 or 2, for an accepted connection."""
    source, source_port, *_ = client.getpeername()
    target, target_port, *_ = client.getsockname()
    source_ip, target_ip = (ip_address(text.partition("%")[0]) for text in (source, target))
    if version == 1:
        kind = f"TCP{source_ip.version}"
        return f"PROXY {kind} {source_ip} {target_ip} {source_port} {target_port}\r\n".encode()
    body = source_ip.packed + target_ip.packed + struct.pack(">HH", source_port, target_port)
    header = struct.pack(">BBH", _VERSION_AND_COMMAND, _STREAM[source_ip.version], len(body))
    return _SIGNATURE + header + body

"""One client connection: aiohttp's protocol plus what the Docker API needs beyond HTTP.

* `disconnected` completes when the client disconnects or the server stops, so long calls can stop.
* `take_over` hands the raw socket to another protocol (attach, exec), with the bytes that the
  client sent before our response (gate.py). aiohttp has no public way to do this: its private
  members are accessed in this file only.
* `check_progress` disconnects a client that takes too long to read a response or to send the rest
  of its request. A client that is waiting for the engine (`events`) stays connected.
* A client may half-close right after an Upgrade request; the socket then stays open. After an
  ordinary request, the client gets that one response, as `printf ... | nc -N` expects; a
  long-running call (followed logs, events) stops as if the client had disconnected.
"""

import asyncio
import logging
import select
import socket
import struct
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any, cast

from aiohttp import web
from aiohttp.http import HttpProcessingError

from sampan.engine.causes import Cause
from sampan.engine.sockets.listening import SocketAccess
from sampan.lib.log import fields
from sampan.server.gate import UpgradeGate

log = logging.getLogger(__name__)

MAX_BUFFERED_BYTES = 256 << 10  # input before our response at which reading pauses
_SEND_BUFFER_OPTION = socket.SOL_SOCKET, socket.SO_SNDBUF
_UNSET_LOGIN_UID = 2**32 - 1


class HangupWatcher:
    """Detects when a client closes a socket that it had half-closed before.

    The event loop stops watching such a socket, as it would be readable for ever. A second epoll,
    shared by all connections of a server, reports the hang-up.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._epoll = select.epoll()
        self._callbacks: dict[int, Callable[[], None]] = {}
        loop.add_reader(self._epoll.fileno(), self._run_callbacks)

    def watch(self, descriptor: int, callback: Callable[[], None]) -> None:
        """Call `callback` once at a hang-up or error, unless `unwatch` comes first."""
        self._callbacks[descriptor] = callback
        self._epoll.register(descriptor, 0)  # EPOLLHUP and EPOLLERR are always reported

    def unwatch(self, descriptor: int) -> None:
        """Stop watching a descriptor, if it is watched. Call this before closing it."""
        if self._callbacks.pop(descriptor, None) is not None:
            with suppress(OSError):
                self._epoll.unregister(descriptor)

    def close(self) -> None:
        if self._epoll.closed:
            return
        self._loop.remove_reader(self._epoll.fileno())
        self._epoll.close()

    def _run_callbacks(self) -> None:
        """Call, once each, the callbacks of the sockets that their clients have closed."""
        for descriptor, _ in self._epoll.poll(0):
            callback = self._callbacks.get(descriptor)
            self.unwatch(descriptor)
            if callback is not None:
                callback()


class ClientConnection(web.RequestHandler):
    _socket: asyncio.Transport  # unlike `transport`, still set after `take_over` and `close`

    def __init__(
        self,
        server: web.Server,
        *,
        hangups: HangupWatcher,
        access: SocketAccess | None = None,
        loop: asyncio.AbstractEventLoop,
        **settings: Any,
    ) -> None:
        super().__init__(server, loop=loop, **settings)
        self.hangups = hangups
        self.access = access  # None unless the socket is restricted
        self.disconnected: asyncio.Future[None] = loop.create_future()
        self._gate = UpgradeGate()
        self._is_thread_waiting = False  # see direct_reader.py and direct_writer.py
        self._stalled_s = 0.0
        self._unsent_bytes = 0
        self._saw_eof = False
        self._has_received_data = False
        self._cause: Cause | None = None

    @property
    def upgrading(self) -> bool:
        """True once the client has requested an upgrade; no further request is served."""
        return self._gate.upgrading

    @property
    def is_direct_http2(self) -> bool:
        """True if the client spoke HTTP/2 from its first byte, and so expects no 101 response."""
        return self._gate.is_direct_http2

    def identify_client(self) -> str:
        """Return `pid:N` for a unix socket's peer, a TCP peer's IP address, or "unknown"."""
        peer = self._socket.get_extra_info("peername")
        if isinstance(peer, tuple):
            return str(peer[0])
        process = self._find_peer_process()
        # The kernel reports pid 0 for every process outside our PID namespace.
        return f"pid:{process[0]}" if process and process[0] else "unknown"

    def find_cause(self) -> Cause:
        """Return the client as the cause of events, cached per connection.

        That is a restricted socket's name and level, a TCP peer's address and certificate name, or
        a local process's user and program.
        """
        if self._cause is None:
            peer = self._socket.get_extra_info("peername")
            if self.access:
                self._cause = Cause(f"{self.access.name} (socket {self.access.level})")
            elif isinstance(peer, tuple):
                subject = (self._socket.get_extra_info("peercert") or {}).get("subject", ())
                name = dict(pair for part in subject for pair in part).get("commonName", "")
                self._cause = Cause(address=str(peer[0]), certificate=name)
            else:
                process = self._find_peer_process()
                self._cause = _identify_process(*process) if process else Cause()
        return self._cause

    def _find_peer_process(self) -> tuple[int, int] | None:
        """Return the pid and uid at the other end of a unix socket; None once it is closed."""
        with suppress(OSError):
            sock = self._socket.get_extra_info("socket")
            credentials = sock.getsockopt(
                socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i")
            )
            return struct.unpack_from("iI", credentials)
        return None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._socket = cast("asyncio.Transport", transport)
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        super().connection_lost(exc)
        self.mark_disconnected()

    def mark_disconnected(self) -> None:
        """Complete `disconnected`, so that long calls stop. Idempotent; the socket remains open."""
        if not self.disconnected.done():
            self.disconnected.set_result(None)

    def data_received(self, data: bytes) -> None:
        """Record progress, and feed the parser through the gate; pause at MAX_BUFFERED_BYTES."""
        self.record_progress()
        if self._waiter is not None and not self._messages:
            self._gate.expect_next_request()  # idle: the last request is complete
        parser_data = self._gate.feed(data) if data else data
        self._has_received_data = True
        if parser_data or not data:
            super().data_received(parser_data)
        if len(self._gate.buffered) >= MAX_BUFFERED_BYTES and self.transport is not None:
            self.transport.pause_reading()

    def resume_writing(self) -> None:
        self.record_progress()
        super().resume_writing()

    def record_progress(self) -> None:
        """Record that the client has read or sent something."""
        self._stalled_s = 0.0

    def check_progress(self, elapsed_s: float, timeout_s: float) -> None:
        """Add `elapsed_s` to the time that the client has stalled; disconnect it at `timeout_s`.

        A client stalls while unsent output doesn't move, a thread waits for it, or its request body
        is incomplete. Otherwise the time is reset. A disconnect is logged.
        """
        self.parse_upload()  # needed to tell whether the body is complete
        previous_unsent, self._unsent_bytes = (
            self._unsent_bytes,
            self._socket.get_write_buffer_size(),
        )
        request = self._current_request
        is_body_pending = request is not None and not request.content.is_eof()
        if self._unsent_bytes != previous_unsent or not (
            self._unsent_bytes
            or self._is_thread_waiting
            or (is_body_pending and self._socket.is_reading())
        ):
            self.record_progress()
            return
        self._stalled_s += elapsed_s
        if self._stalled_s > timeout_s:
            description = f"{request.method} {request.path}" if request else "finished"
            log.warning(
                fields("stalled client disconnected", request=description, after_s=timeout_s)
            )
            self._socket.abort()

    def wait_in_thread(self, poll: "select.poll", timeout_ms: int | None = None) -> dict[int, int]:
        """Block on `poll` and return the events by descriptor; the wait counts as a stall."""
        self._is_thread_waiting = True
        ready = dict(poll.poll(timeout_ms))
        self._is_thread_waiting = False
        self.record_progress()
        return ready

    @property
    def has_buffered_upload(self) -> bool:
        """True if `detach_upload` is possible."""
        return self._gate.uploading and not (self.ssl_context or self._socket.is_closing())

    def detach_upload(self) -> tuple[socket.socket, bytes]:
        """Pause reading until `parse_upload`; return a socket duplicate and the buffered bytes."""
        duplicate = self._socket.get_extra_info("socket").dup()
        self._socket.pause_reading()
        return duplicate, self._gate.release()

    def parse_upload(self, rest: bytes = b"") -> None:
        """Resume reading, and feed the parser a buffered upload or the `rest` of a detached one.

        Does nothing if there is neither, or if the connection is closed or hijacked.
        """
        if (rest or self._gate.uploading) and self.transport is not None:
            self.transport.resume_reading()
            super().data_received(rest or self._gate.release())

    async def flush(self) -> None:
        """Wait until the kernel has taken all that was written. Raises ConnectionError."""
        if self.transport is not None and self.transport.get_write_buffer_size():
            self.transport.set_write_buffer_limits(high=0)  # triggers pause_writing
            await self._drain_helper()
            if self.transport is not None:
                self.transport.set_write_buffer_limits()
        if self.transport is None:
            raise ConnectionResetError("client went away")

    @contextmanager
    def minimizing_send_buffer(self) -> Iterator[None]:
        """Minimize a unix socket's send buffer, so that `flush` blocks if the client doesn't read.

        TCP sockets are unchanged, because a small buffer would slow down distant clients.
        """
        sock = self._socket.get_extra_info("socket")
        with ExitStack() as undo:
            if sock is not None and sock.family == socket.AF_UNIX and not self.disconnected.done():
                undo.callback(_set_send_buffer, sock, sock.getsockopt(*_SEND_BUFFER_OPTION) // 2)
                _set_send_buffer(sock, 1)  # the kernel rounds up to its minimum
            yield

    async def duplicate_socket(self) -> socket.socket:
        """Flush what was written, and return a duplicate of the socket. Raises ConnectionError."""
        await self.flush()
        return cast("socket.socket", self._socket.get_extra_info("socket").dup())

    def eof_received(self) -> bool | None:  # type: ignore[override]  # aiohttp says None
        """Handle a half-close; return True to keep the socket open for a pending response.

        After an ordinary request, also completes `disconnected` and closes after the response. An
        idle connection or an incomplete body returns None.
        """
        self.parse_upload()
        if self.upgrading:
            self._saw_eof = True
            return True
        idle = self._waiter is not None and not self._waiter.done() and not self._messages
        if idle or self._parser is None or not self._has_received_data:
            return None
        try:
            self._parser.feed_eof()
        except HttpProcessingError:
            return None  # in the middle of a body
        self._saw_eof = True
        self.close()  # after the response is sent
        self.mark_disconnected()
        return True

    def take_over(self, protocol: asyncio.Protocol) -> tuple[asyncio.Transport, bytes, bool]:
        """Hand the socket over to `protocol`, which must call our `connection_lost` from its own.

        Returns the transport, the bytes that came before our response, and whether the client has
        shut down its writing side. Raises ConnectionResetError when the client is gone.
        """
        transport = self.transport
        if transport is None or transport.is_closing():
            raise ConnectionResetError("client went away before the upgrade")
        transport.set_protocol(protocol)
        self._lingering_time = 0.0
        self.keep_alive(val=False)
        self.transport = None  # aiohttp must neither write to it nor close it any more
        early_data = bytes(self._gate.buffered)
        self._gate.buffered.clear()
        if len(early_data) >= MAX_BUFFERED_BYTES:
            transport.resume_reading()
        return transport, early_data, self._saw_eof


def _identify_process(pid: int, uid: int) -> Cause:
    """Return a cause with the uid and, if /proc has them, the program name and login uid."""
    program = ""
    login_uid = _UNSET_LOGIN_UID
    with suppress(OSError):  # the process exited, or the kernel has no loginuid
        program = Path(f"/proc/{pid}/comm").read_bytes().decode(errors="replace").strip()
        login_uid = int(Path(f"/proc/{pid}/loginuid").read_bytes())
    return Cause(
        uid=uid, login_uid=None if login_uid == _UNSET_LOGIN_UID else login_uid, program=program
    )


def _set_send_buffer(sock: socket.socket, size_bytes: int) -> None:
    """Set SO_SNDBUF, ignoring errors."""
    with suppress(OSError):  # the client has disconnected
        sock.setsockopt(*_SEND_BUFFER_OPTION, size_bytes)


class NoResponse(web.StreamResponse):
    """A response that sends nothing, for hijacked or disconnected connections."""

    async def prepare(self, request: web.BaseRequest) -> None:
        return None

    async def write_eof(self, data: bytes = b"") -> None:
        return None

    @property
    def prepared(self) -> bool:
        return True

    @property
    def keep_alive(self) -> bool | None:
        return False

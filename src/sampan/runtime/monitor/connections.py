"""The monitor's side of its unix socket.

    monitor.sock, in the state directory; also the connection that the zygote passes on.
    client -> {"op": "control"}\\n             then requests and events, one JSON object per line:
                -> {"n": 1, "op": "launch"}    <- {"n": 1, "ok": {...}} | {"n": 1, "error": "..."}
                                               <- {"event": "exit", "code": 0, ...}
    client -> {"op": "attach", ...}\\n         <- {"ok": {}}\\n, then output; stdin the other way
    client -> {"op": "exec", ...}\\n           <- {"ok": {"pid": 1}}\\n, then the same, or
                                              <- {"error": "..."}\\n
    client -> {"op": "answer"}\\n              then a DNS response and two fds (dns_cache.py)

A client of attach and exec sends nothing more until it has the response.
"""

from __future__ import annotations

import _socket

from sampan.runtime.monitor import plainjson
from sampan.runtime.monitor.loop import HUNG, READ, WRITE, Loop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    Request = dict[str, object]

SOCKET_NAME = "monitor.sock"
MAX_REQUEST_BYTES = 4 << 20  # an exec's environment may be large
CHUNK_BYTES = 1 << 16


def send_line(sock: _socket.socket, message: Request) -> None:
    """Send the response line that precedes a raw stream, ignoring errors.

    The line fits into the empty socket buffer, so one `send` is enough.
    """
    try:
        sock.send(plainjson.encode(message).encode() + b"\n")
    except OSError:
        return


class Listener:
    """The monitor's socket. It passes each client, with its first line, to `on_connect`."""

    def __init__(self, loop: Loop, on_connect: Callable[[_socket.socket, Request], None]) -> None:
        self._loop = loop
        self._on_connect = on_connect
        self._sock = _socket.socket(_socket.AF_UNIX, _socket.SOCK_STREAM | _socket.SOCK_CLOEXEC)
        self._sock.setblocking(False)
        self._sock.bind(SOCKET_NAME)
        self._sock.listen(128)
        loop.watch(self._sock.fileno(), READ, self._accept)

    def close(self) -> None:
        """Stop listening; the socket file remains. Idempotent."""
        if self._sock.fileno() >= 0:
            self._loop.forget(self._sock.fileno())
            self._sock.close()

    def _accept(self, _events: int) -> None:
        """Accept a client and wait for its first line; pause listening briefly after an error."""
        try:
            fd, _ = self._sock._accept()  # type: ignore[attr-defined]  # noqa: SLF001 - no socket object
        except BlockingIOError:
            return
        except OSError:  # too many open files: the client remains in the backlog
            self._loop.suspend(self._sock.fileno())
            return
        client = _socket.socket(fileno=fd)
        client.setblocking(False)
        received = bytearray()
        self._loop.watch(fd, READ, lambda _: self._read_first_line(client, received))

    def _read_first_line(self, client: _socket.socket, received: bytearray) -> None:
        """Read more of the client's first JSON line; call `on_connect` once it is complete.

        Later bytes stay unread. After EOF, an invalid or oversized line, or an error of
        `on_connect`, closes the client and raises.
        """
        try:  # peek first: bytes after the first line belong to the connection's next owner
            data = client.recv(CHUNK_BYTES, _socket.MSG_PEEK)
            data = client.recv(data.find(b"\n") + 1 or len(data)) if data else b""
        except BlockingIOError:
            return
        except OSError:
            data = b""
        received += data
        if data and not data.endswith(b"\n") and len(received) < MAX_REQUEST_BYTES:
            return
        self._loop.forget(client.fileno())
        try:
            self._on_connect(client, plainjson.decode(bytes(received)))
        except Exception:
            self._loop.forget(client.fileno())
            client.close()
            raise


class ControlChannel:
    """A connection for requests and events. `handle(self, request)` must call `reply`."""

    def __init__(
        self,
        loop: Loop,
        sock: _socket.socket,
        *,
        handle: Callable[[ControlChannel, Request], None],
        on_close: Callable[[ControlChannel], None],
    ) -> None:
        self._loop = loop
        self._sock = sock
        self._handle = handle
        self._on_close = on_close
        self._received = bytearray()
        self._unsent = bytearray()
        sock.setblocking(False)
        loop.watch(sock.fileno(), READ, self._on_ready)

    def send(self, message: Request) -> None:
        """Queue a message as a JSON line, and send what is possible without blocking."""
        self._unsent += plainjson.encode(message).encode() + b"\n"
        self._flush()

    def reply(self, request: Request, **response: object) -> None:
        """Send `response` with the request's number `n`, by default 0."""
        self.send({"n": request.get("n", 0), **response})

    def close(self) -> None:
        """Close the socket and call `on_close`. Idempotent."""
        if self._sock.fileno() >= 0:
            self._loop.forget(self._sock.fileno())
            self._sock.close()
            self._on_close(self)

    def _on_ready(self, events: int) -> None:
        """Receive requests on READ or a hangup, and flush buffered output on WRITE."""
        if events & (READ | HUNG):
            self._receive()
        if events & WRITE:
            self._flush()

    def _receive(self) -> None:
        """Read available bytes and handle each complete line; close on EOF or an error."""
        try:
            data = self._sock.recv(CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data:
            self.close()
            return
        self._received += data
        while (end := self._received.find(b"\n")) >= 0:
            line = bytes(self._received[:end])
            del self._received[: end + 1]
            self._handle_line(line)

    def _handle_line(self, line: bytes) -> None:
        """Handle one request; if that fails, report the error and reply with it."""
        request: Request = {}
        try:
            request = plainjson.decode(line)
            self._handle(self, request)
        except Exception as error:  # noqa: BLE001 - reported
            self._loop.report(error)
            self.reply(request, error=f"{type(error).__name__}: {error}")

    def _flush(self) -> None:
        """Send buffered output without blocking; close the channel on an error."""
        fd = self._sock.fileno()
        if fd < 0:
            return
        try:
            while self._unsent:
                del self._unsent[: self._sock.send(self._unsent)]
        except BlockingIOError:
            self._loop.change(fd, READ | WRITE)
        except OSError:
            self.close()
        else:
            self._loop.change(fd, READ)

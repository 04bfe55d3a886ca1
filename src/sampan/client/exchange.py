"""One HTTP/1.1 request and its response on a dedicated stream.

Only what an engine's API needs: fixed and chunked bodies both ways, bodies that end with the
connection, and the switch to a raw stream (101). A connection serves one request, as a rule: on a
unix socket a new one costs 50 us, and no reused connection can turn out to be stale.
"""

from __future__ import annotations

import _socket

from sampan.client.errors import ConnectFailed

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

_CHUNK_BYTES = 65536
_MAX_HEADER_BYTES = 1 << 20
_SAFE = frozenset("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.-~")


class SocketStream:
    """A connected socket, used by one caller at a time in each direction."""

    def __init__(self, sock: _socket.socket) -> None:
        self._socket = sock
        self.fileno = sock.fileno

    def recv(self, size: int, /) -> bytes:
        return self._socket.recv(size)

    def sendall(self, data: bytes, /) -> None:
        self._socket.sendall(data)

    def shutdown_write(self) -> None:
        """Half-close the stream: signal EOF on a container's stdin, and keep reading output."""
        self._shut_down(_socket.SHUT_WR)

    def abort(self) -> None:
        """Shut down both directions, so that a reader in another thread wakes up."""
        self._shut_down(_socket.SHUT_RDWR)

    def _shut_down(self, directions: int) -> None:
        """Shut down the socket in these directions, ignoring OSError."""
        try:
            self._socket.shutdown(directions)
        except OSError:
            return  # the peer has already disconnected

    def close(self) -> None:
        self._socket.close()


def quote(text: str, safe: str = "") -> str:
    """Percent-encode everything but unreserved characters and those in `safe`."""
    if _SAFE.issuperset(text):
        return text
    return "".join(
        character
        if character in _SAFE or character in safe
        else "".join(f"%{byte:02X}" for byte in character.encode("utf-8", "surrogateescape"))
        for character in text
    )


def encode_query(query: Iterable[tuple[str, str]]) -> str:
    return "&".join(f"{quote(name)}={quote(value)}" for name, value in query)


def send_request(
    stream: SocketStream,
    method: str,
    target: str,
    headers: Mapping[str, str | list[str]],
    body: bytes | Iterable[bytes] | None,
) -> None:
    """Write a request.

    An iterable body is sent chunked; a list value repeats its header. Adds `Content-Length` for a
    bytes body, and sets it to 0 without a body except for GET and HEAD.
    """
    head = [f"{method} {target} HTTP/1.1"]
    for name, value in headers.items():
        head += [
            f"{name}: {header_value}"
            for header_value in (value if isinstance(value, list) else (value,))
        ]
    if body is None:
        if method not in {"GET", "HEAD"}:
            head.append("Content-Length: 0")
    elif isinstance(body, bytes):
        head.append(f"Content-Length: {len(body)}")
    else:
        head.append("Transfer-Encoding: chunked")
    data = "\r\n".join([*head, "", ""]).encode("latin-1", "replace")
    if body is None or isinstance(body, bytes):
        stream.sendall(data + (body or b""))
        return
    stream.sendall(data)
    for chunk in body:
        if chunk:
            stream.sendall(b"%x\r\n%b\r\n" % (len(chunk), chunk))
    stream.sendall(b"0\r\n\r\n")


class Response:
    """Status, headers (names in lower case) and the body, which can be read once."""

    def __init__(self, stream: SocketStream, method: str, *, keeps_open: bool = False) -> None:
        """Read the status line and headers. Raises ConnectFailed if malformed or truncated."""
        self._stream = stream
        self._keeps_open = keeps_open
        self._buffer = b""
        lines = self._read_until(b"\r\n\r\n", "EOF").decode("latin-1").split("\r\n")
        parts = lines[0].split(" ", 2)
        if len(parts) < 2 or not parts[0].startswith("HTTP/") or not parts[1].isdecimal():
            raise ConnectFailed("malformed HTTP response", repr(lines[0]))
        self.status = int(parts[1])
        self.headers: dict[str, str] = {}
        for line in lines[1:]:
            name, _, value = line.partition(":")
            self.headers[name.strip().lower()] = value.strip()
        self._has_no_body = method == "HEAD" or self.status in {204, 304}

    def _receive(self) -> bytes:
        """Return the next bytes from the stream, or b"" at EOF. Raises ConnectFailed."""
        try:
            return self._stream.recv(_CHUNK_BYTES)
        except OSError as error:
            raise ConnectFailed("reading the response", error) from error

    def _read_until(self, separator: bytes = b"\r\n", eof_message: str = "unexpected EOF") -> bytes:
        """Return the bytes before the next `separator`, and consume both.

        Raises ConnectFailed at EOF, or after 1 MiB without the separator.
        """
        while separator not in self._buffer:
            if len(self._buffer) > _MAX_HEADER_BYTES:
                raise ConnectFailed("malformed HTTP response", "the header is too long")
            if not (data := self._receive()):
                raise ConnectFailed("the daemon closed the connection", eof_message)
            self._buffer += data
        head, _, self._buffer = self._buffer.partition(separator)
        return head

    def iter_chunks(self) -> Iterator[bytes]:
        """Yield the body as it arrives, then close the stream unless `keeps_open` is set.

        Raises ConnectFailed if the connection fails or the body is truncated.
        """
        try:
            if self._has_no_body:
                return
            if self.headers.get("transfer-encoding", "").lower() == "chunked":
                yield from self._read_chunked()
            elif "content-length" in self.headers:
                yield from self._read_fixed(int(self.headers["content-length"]))
            else:
                yield from self._read_until_closed()
        finally:
            if not self._keeps_open:
                self.close()

    def _read_chunked(self) -> Iterator[bytes]:
        """Yield the data of a chunked body, and discard its trailers."""
        while size := int(self._read_until().partition(b";")[0], 16):
            yield from self._read_fixed(size)
            self._read_until()
        while self._read_until():  # trailers
            continue

    def _read_fixed(self, size: int) -> Iterator[bytes]:
        """Yield the next `size` bytes as they arrive. Raises ConnectFailed at an early EOF."""
        while size > 0:
            data = self._buffer or self._receive()
            if not data:
                raise ConnectFailed("the daemon closed the connection", "unexpected EOF")
            part = data[:size]
            self._buffer = data[size:]
            size -= len(part)
            yield part

    def _read_until_closed(self) -> Iterator[bytes]:
        while data := self._buffer or self._receive():
            self._buffer = b""
            yield data

    def read(self) -> bytes:
        """Return the whole body. Closes the stream and raises as `iter_chunks` does."""
        return b"".join(self.iter_chunks())

    def detach_stream(self) -> tuple[SocketStream, bytes]:
        """Return the raw stream after a 101, and any bytes received after the headers."""
        return self._stream, self._buffer

    def close(self) -> None:
        self._stream.close()

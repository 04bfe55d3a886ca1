"""Split an HTTP request that asks for an upgrade from the raw stream behind it.

aiohttp's parser takes whatever follows a request for the next request, unless that asked for a
WebSocket: bytes that a client sends right behind `Upgrade: tcp`, before our response, would be
lost. So each request's head is buffered until it is complete. If it asks for an upgrade, only its
body (Content-Length) is passed to the parser, and the rest is buffered.

    head --complete, no upgrade--> passthrough --next request--> head
    head --complete, upgrade-----> body --Content-Length bytes--> buffering
    head --complete, an archive in chunks--> upload (direct_reader.py) --release--> passthrough

gRPC clients may speak HTTP/2 from the first byte on (`is_direct_http2`). The parser then gets a
synthetic `POST /grpc`, and everything that they sent is buffered.
"""

import re
from enum import Enum, auto

MAX_HEAD_BYTES = 2 << 20  # the parser rejects longer heads

# h2c counts only on the gRPC routes, because some clients offer it with every request.
_UPGRADE = re.compile(
    rb"\r\nupgrade:[ \t]*tcp[ \t]*\r\n"
    rb"|\APOST [^ ?]*/(?:grpc|session)[ ?].*\r\nupgrade:[ \t]*h2c[ \t]*\r\n",
    re.IGNORECASE | re.DOTALL,
)
_CONTENT_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*(\d+)[ \t]*\r\n", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:", re.IGNORECASE)
_UPLOAD = re.compile(
    rb"(?:POST|PUT) [^ ?]*/(?:archive|build|import|images/load|images/create)[ ?]"
    rb".*\r\ntransfer-encoding: chunked\r\n",
    re.IGNORECASE | re.DOTALL,
)
_HEAD_END = b"\r\n\r\n"
_HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\n"
_SYNTHETIC_GRPC_REQUEST = (
    b"POST /grpc HTTP/1.1\r\nHost: docker\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n\r\n"
)


class _State(Enum):
    HEAD = auto()
    PASSTHROUGH = auto()
    BODY = auto()
    # After an upgrade request: all input is buffered for the new protocol.
    BUFFERING = auto()
    UPLOAD = auto()


class UpgradeGate:
    """The filter before one connection's HTTP parser.

    `buffered` has the bytes behind an upgrade.
    """

    def __init__(self) -> None:
        self.buffered = bytearray()
        self.is_direct_http2 = False
        self._state = _State.HEAD
        self._head = bytearray()
        self._body_remaining = 0

    @property
    def upgrading(self) -> bool:
        """True once an upgrade request was seen: only its body still reaches the parser."""
        return self._state in {_State.BODY, _State.BUFFERING}

    @property
    def uploading(self) -> bool:
        """True while the chunks of an archive are withheld from the parser."""
        return self._state is _State.UPLOAD

    def release(self) -> bytes:
        """Return and clear the buffered upload, and pass further input to the parser."""
        buffered, self.buffered, self._state = self.buffered, bytearray(), _State.PASSTHROUGH
        return bytes(buffered)

    def expect_next_request(self) -> None:
        """Expect the head of a new request, after the response to the previous one."""
        if self._state is _State.PASSTHROUGH:
            self._state = _State.HEAD

    def feed(self, data: bytes) -> bytes:
        """Consume bytes from the client; return those for the parser, which may be none."""
        match self._state:
            case _State.PASSTHROUGH:
                return data
            case _State.HEAD:
                return self._feed_head(data)
            case _State.UPLOAD:
                self.buffered += data
                return b""
            case _:
                return self._feed_body(data)

    def _feed_head(self, data: bytes) -> bytes:
        """Collect a request's head, then choose the state and return the bytes for the parser.

        Returns b"" until the head is complete or exceeds MAX_HEAD_BYTES. A chunked request is never
        an upgrade, and the HTTP/2 preface yields the synthetic gRPC request.
        """
        search_start = max(0, len(self._head) - len(_HEAD_END))
        self._head += data
        end = self._head.find(_HEAD_END, search_start)
        if end < 0 and len(self._head) < MAX_HEAD_BYTES:
            return b""
        received = bytes(self._head)
        self._head.clear()
        if received.startswith(_HTTP2_PREFACE):
            self.is_direct_http2 = True
            self._state = _State.BUFFERING
            self.buffered += received
            return _SYNTHETIC_GRPC_REQUEST
        head = received[: end + 2] if end >= 0 else b""
        body_start = end + len(_HEAD_END)
        if _UPLOAD.match(head):
            self._state = _State.UPLOAD
            return received[:body_start] + self.feed(received[body_start:])
        if not _UPGRADE.search(head) or _CHUNKED.search(head):
            self._state = _State.PASSTHROUGH
            return received
        length = _CONTENT_LENGTH.search(head)
        self._body_remaining = int(length[1]) if length else 0
        self._state = _State.BODY
        return received[:body_start] + self._feed_body(received[body_start:])

    def _feed_body(self, data: bytes) -> bytes:
        """Return the bytes of an upgrade request's body, and buffer those that follow it."""
        body = data[: self._body_remaining]
        rest = data[self._body_remaining :]
        self._body_remaining -= len(body)
        if not self._body_remaining:
            self._state = _State.BUFFERING
        self.buffered += rest
        return body

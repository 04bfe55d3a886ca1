"""gRPC framing on top of HTTP/2: length-prefixed messages, and the status in trailers.

A message is a byte (0: not compressed), its length in four bytes, and the body; a DATA frame may
hold several messages or a part of one. The message of a status is percent-encoded, its details are
a google.rpc.Status in base64 without padding. Pure.
"""

import base64
import binascii
import struct
from collections.abc import Mapping
from urllib.parse import quote, unquote

from sampan.errors import InvalidArgument
from sampan.wire.buildkit.common import Code, Status
from sampan.wire.buildkit.protobuf import BadMessage, decode, encode

MAX_MESSAGE_BYTES = 32 << 20

_HEADER = struct.Struct(">BI")
_PRINTABLE = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) != "%")

Headers = list[tuple[str, str]]


class BadFrame(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid gRPC frame: {reason}")


def encode_frame(message: bytes) -> bytes:
    """Put gRPC's five-byte length header before the message."""
    return _HEADER.pack(0, len(message)) + message


class Deframer:
    """Reassembles gRPC messages from DATA frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[bytes]:
        """Add data; return the messages that are complete now.

        Raises BadFrame for a compressed message or one above `MAX_MESSAGE_BYTES`.
        """
        if not self._buffer and len(data) >= _HEADER.size:  # fast path: exactly one message
            compressed, length = _HEADER.unpack_from(data)
            if not compressed and length + _HEADER.size == len(data) <= MAX_MESSAGE_BYTES:
                return [data[_HEADER.size :]]
        self._buffer += data
        messages = []
        position = 0
        while len(self._buffer) - position >= _HEADER.size:
            compressed, length = _HEADER.unpack_from(self._buffer, position)
            if compressed:
                raise BadFrame("compressed messages were not negotiated")
            if length > MAX_MESSAGE_BYTES:
                raise BadFrame(f"a message of {length} bytes is too large")
            end = position + _HEADER.size + length
            if end > len(self._buffer):
                break
            messages.append(bytes(self._buffer[position + _HEADER.size : end]))
            position = end
        del self._buffer[:position]
        return messages


def make_trailers(status: Status) -> Headers:
    """Return the HTTP/2 trailers that carry a status."""
    trailers = [("grpc-status", str(int(status.code)))]
    if status.message:
        trailers.append(("grpc-message", quote(status.message, safe=_PRINTABLE)))
    if status.details:
        encoded_details = base64.b64encode(encode(status)).decode().rstrip("=")
        trailers.append(("grpc-status-details-bin", encoded_details))
    return trailers


def parse_trailers(headers: Mapping[str, str]) -> Status:
    """Return the status in a call's trailers; its code is UNKNOWN if they have none.

    Details that cannot be decoded are dropped.
    """
    try:
        code = int(headers.get("grpc-status", ""))
    except ValueError:
        code = Code.UNKNOWN
    message = unquote(headers.get("grpc-message", ""))
    encoded_details = headers.get("grpc-status-details-bin", "")
    if not encoded_details:
        return Status(code, message)
    try:
        details = decode(
            Status, base64.b64decode(encoded_details + "=" * (-len(encoded_details) % 4))
        ).details
    except (binascii.Error, BadMessage):
        details = []
    return Status(code, message, details)

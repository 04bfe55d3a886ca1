"""The `gelf` driver: its options, and messages in Graylog's format 1.1, one JSON object per line.

Over TCP messages end with a NUL byte and are never compressed. Over UDP they are compressed (gzip
by default), and a message that doesn't fit into a datagram is sent in chunks: 1e 0f, an 8-byte
message ID, the sequence number, the chunk count, the data.
https://go2docs.graylog.org/current/getting_in_log_data/gelf.html

`gelf-tcp-max-reconnect` has no effect: an unreachable receiver is retried while lines are queued.
"""

import json
import os
import zlib
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument
from sampan.logs import tags
from sampan.logs.destinations import SEVERITIES, SocketDestination
from sampan.logs.option_values import try_parse_int
from sampan.logs.queue import QueuedLine

_COMPRESSION_OPTIONS = ("gelf-compression-type", "gelf-compression-level")
_RECONNECT_OPTIONS = ("gelf-tcp-max-reconnect", "gelf-tcp-reconnect-delay")
OPTIONS = frozenset({"gelf-address", *_COMPRESSION_OPTIONS, *_RECONNECT_OPTIONS})
_COMPRESSION_TYPES = ("gzip", "zlib", "none")
_WINDOW_BITS = {"gzip": 31, "zlib": 15}
MAX_DATAGRAM_BYTES = 1420  # fits the Ethernet MTU, with room for extra headers
_CHUNK_BYTES = MAX_DATAGRAM_BYTES - 12
_MAX_CHUNKS = 128


def _parse_address(text: str) -> tuple[str, str, int]:
    """Return scheme, host (default localhost) and port.

    Raises InvalidArgument unless the text is a udp:// or tcp:// URL with a port.
    """
    if not text:
        raise InvalidArgument("gelf-address is a required parameter")
    try:
        parts = urlsplit(text)
    except ValueError as error:
        raise InvalidArgument(f"gelf: invalid gelf-address {text}: {error}") from error
    try:
        port = parts.port
    except ValueError:
        port = None
    if parts.scheme not in {"udp", "tcp"}:
        raise InvalidArgument("gelf: endpoint needs to be TCP or UDP")
    if port is None:
        raise InvalidArgument("gelf: please provide gelf-address as proto://host:port")
    return parts.scheme, parts.hostname or "localhost", port


def check_options(options: Mapping[str, str]) -> None:
    """Raise InvalidArgument for a missing or invalid address, or an invalid option.

    Compression (gzip, zlib or none; level -1 to 9) requires UDP. The reconnect options require TCP,
    and are integers of at least 0.
    """
    scheme, _, _ = _parse_address(options.get("gelf-address", ""))
    for name in _COMPRESSION_OPTIONS:
        if name not in options:
            continue
        if scheme != "udp":
            raise InvalidArgument("compression is only supported on UDP")
        level = try_parse_int(options[name])
        is_level = level is not None and -1 <= level <= 9
        if not (
            options[name] in _COMPRESSION_TYPES if name == _COMPRESSION_OPTIONS[0] else is_level
        ):
            raise InvalidArgument(
                f'unknown value "{options[name]}" for log opt "{name}" for gelf log driver'
            )
    for name in _RECONNECT_OPTIONS:
        if name not in options:
            continue
        if scheme != "tcp":
            raise InvalidArgument(f'"{name}" is only valid for TCP')
        if (try_parse_int(options[name]) or 0) < 0 or try_parse_int(options[name]) is None:
            raise InvalidArgument(f'"{name}" must be a positive integer')


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `gelf` driver's options into the log sender's settings.

    Container details and selected attributes become extra fields with a leading underscore. The
    default compression is gzip at level 1. A nonzero reconnect delay becomes `retry_s`.
    """
    scheme, host, port = _parse_address(options["gelf-address"])
    attributes = tags.select_attributes(options, context)
    extra = {
        "_container_id": context.id,
        "_container_name": context.name,
        "_image_id": context.image_id,
        "_image_name": context.image_name,
        "_command": context.command,
        "_tag": tags.render_tag(options, context),
        "_created": context.created,
    }
    extra |= {name if name[:1] == "_" else f"_{name}": text for name, text in attributes.items()}
    settings: dict[str, Any] = {
        "network": scheme,
        "host": host,
        "port": port,
        "host_name": context.hostname,
        "extra": extra,
        "compression": options.get("gelf-compression-type", "gzip"),
        "level": int(options.get("gelf-compression-level", "1")),
    }
    if delay_s := int(options.get("gelf-tcp-reconnect-delay", "0")):
        settings["retry_s"] = delay_s
    return settings


class GelfDestination(SocketDestination):
    def encode(self, line: QueuedLine) -> list[bytes]:
        """Return the line's GELF messages; none if it is empty or needs too many chunks."""
        if not line.data:
            return []
        fields = {
            "version": "1.1",
            "host": self.settings["host_name"],
            "short_message": line.text,
            "timestamp": line.time_ns // 1_000_000 / 1000,
            "level": SEVERITIES[line.stream],
        }
        message = json.dumps(fields | self.settings["extra"], separators=(",", ":")).encode()
        if self.settings["network"] == "tcp":
            return [message + b"\0"]
        if window_bits := _WINDOW_BITS.get(self.settings["compression"]):
            message = zlib.compress(message, self.settings["level"], window_bits)
        return split_message(message)


def split_message(message: bytes) -> list[bytes]:
    """Split a message into GELF chunks; return [] if it needs more than _MAX_CHUNKS.

    A message that fits one datagram is returned unchanged, as the only item.
    """
    if len(message) <= MAX_DATAGRAM_BYTES:
        return [message]
    starts = range(0, len(message), _CHUNK_BYTES)
    if len(starts) > _MAX_CHUNKS:
        return []
    message_id = os.urandom(8)
    return [
        b"\x1e\x0f%b%c%c%b"
        % (message_id, number, len(starts), message[start : start + _CHUNK_BYTES])
        for number, start in enumerate(starts)
    ]

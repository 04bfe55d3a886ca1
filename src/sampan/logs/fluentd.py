"""The `fluentd` driver: its options, and the forward protocol, one MessagePack array per line.

    [tag, time, {container_id, container_name, source, log, ...}, {"chunk": id}]

The chunk ID is present if an acknowledgment (`{"ack": id}`) is requested; an
unacknowledged line is sent again. `fluentd-buffer-limit` is the queue size in bytes.
`fluentd-max-retries` has no effect: an unreachable receiver is retried as long as lines are queued.
https://github.com/fluent/fluentd/wiki/Forward-Protocol-Specification-v1
"""

import os
import struct
from base64 import b64encode
from collections.abc import AsyncGenerator, Mapping
from typing import Any
from urllib.parse import SplitResult, urlsplit

from sampan.errors import InvalidArgument
from sampan.lib.go.goduration import format_duration
from sampan.lib.units import parse_size_bytes
from sampan.logs import tags
from sampan.logs.destinations import SocketDestination
from sampan.logs.option_values import parse_bool_option, parse_duration_option_s, try_parse_int
from sampan.logs.queue import QueuedLine

_BOOL_OPTIONS = ("fluentd-async", "fluentd-request-ack", "fluentd-sub-second-precision")
_TIMEOUT_OPTIONS = ("fluentd-read-timeout", "fluentd-write-timeout")
_RECONNECT_OPTION = "fluentd-async-reconnect-interval"
OPTIONS = frozenset(
    {"fluentd-address", "fluentd-buffer-limit", "fluentd-max-retries", "fluentd-retry-wait"}
    | {_RECONNECT_OPTION, *_BOOL_OPTIONS, *_TIMEOUT_OPTIONS}
)
_DEFAULT_HOST = "127.0.0.1"
_DEFAULT_PORT = 24224
_MAX_RETRIES = 2**31 - 1
_MAX_UNACKED = 1000  # unacknowledged messages; their acks fit into the socket buffers


def _parse_address(text: str) -> dict[str, Any]:
    """Return the destination's settings for a `fluentd-address`.

    Raises InvalidArgument. Missing parts default to tcp://127.0.0.1:24224.
    """
    if not text:
        return {"network": "tcp", "host": _DEFAULT_HOST, "port": _DEFAULT_PORT}
    try:
        parts = urlsplit(text if "://" in text else f"tcp://{text}")
        return _convert_url(parts)
    except ValueError as error:
        raise InvalidArgument(f"invalid fluentd-address ({text}): {error}") from error


def _convert_url(parts: SplitResult) -> dict[str, Any]:
    """Turn a Fluentd address into settings: `network`, and `paths` or `host` and `port`.

    Raises ValueError for a scheme other than unix, tcp or tls, a unix URL without a path, or
    another URL with one.
    """
    if parts.scheme == "unix":
        if not parts.path.lstrip("/"):
            raise ValueError("path is empty")
        return {"network": "unix", "paths": [parts.path]}
    if parts.scheme not in {"tcp", "tls"}:
        raise ValueError(f"unsupported scheme: '{parts.scheme}'")
    if parts.path:
        raise ValueError("should not contain a path element")
    address = {"host": parts.hostname or _DEFAULT_HOST, "port": parts.port or _DEFAULT_PORT}
    return {"network": "tcp" if parts.scheme == "tcp" else "tcp+tls"} | address


def check_options(options: Mapping[str, str]) -> None:
    """Raise InvalidArgument for an invalid address, size, duration, retry count or boolean.

    Timeouts must not be negative, and a reconnect interval must be between 100 ms and 10 s.
    """
    _parse_address(options.get("fluentd-address", ""))
    _read_buffer_bytes(options)
    parse_duration_option_s(options.get("fluentd-retry-wait", ""))
    if text := options.get("fluentd-max-retries"):
        retries = try_parse_int(text)
        if retries is None or text[0] in "+-":
            raise InvalidArgument(f'strconv.ParseUint: parsing "{text}": invalid syntax')
        if retries > _MAX_RETRIES:
            raise InvalidArgument("invalid fluentd-max-retries: value out of range")
    for name in _BOOL_OPTIONS:
        parse_bool_option(options.get(name, ""))
    _read_reconnect_interval_s(options)
    for name in _TIMEOUT_OPTIONS:
        prefix = f"invalid value for {name}: value must be a duration"
        if parse_duration_option_s(options.get(name, ""), f"{prefix}: ") < 0:
            raise InvalidArgument(f"{prefix} that is non-negative")


def _read_buffer_bytes(options: Mapping[str, str]) -> int:
    """Return `fluentd-buffer-limit` in bytes, by default 1m. Raises InvalidArgument."""
    try:
        return parse_size_bytes(options.get("fluentd-buffer-limit") or "1m")
    except ValueError as error:
        raise InvalidArgument(str(error)) from error


def _read_reconnect_interval_s(options: Mapping[str, str]) -> float:
    """Return the seconds between reconnections to Fluentd from the options, or 0.

    Raises InvalidArgument unless a nonzero value is between 100 ms and 10 s.
    """
    interval_s = parse_duration_option_s(
        options.get(_RECONNECT_OPTION, ""), f"invalid value for {_RECONNECT_OPTION}: "
    )
    if interval_s and not 0.1 <= interval_s <= 10:
        formatted = format_duration(int(interval_s * 1e9))
        raise InvalidArgument(
            f'invalid value for {_RECONNECT_OPTION}: value ("{formatted}") '
            "must be between 100ms and 10s"
        )
    return interval_s


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `fluentd` driver's options into the log sender's settings.

    `fluentd-async` makes a full queue drop lines. The longer of the two timeouts applies to both
    reads and writes.
    """
    attributes = tags.select_attributes(options, context)
    base_fields = {"container_id": context.id, "container_name": f"/{context.name}"}
    settings: dict[str, Any] = {
        **_parse_address(options.get("fluentd-address", "")),
        "tag": tags.render_tag(options, context),
        "fields": base_fields | {k: v for k, v in attributes.items() if k not in {"source", "log"}},
        "nanoseconds": parse_bool_option(options.get("fluentd-sub-second-precision", "")),
        # Whether to request acknowledgments.
        "answered": parse_bool_option(options.get("fluentd-request-ack", "")),
        # The reconnect interval.
        "renew_s": _read_reconnect_interval_s(options),
        # The read and write timeout.
        "patience_s": max(
            parse_duration_option_s(options.get(name, "")) for name in _TIMEOUT_OPTIONS
        ),
        "retry_s": parse_duration_option_s(options.get("fluentd-retry-wait") or "1s"),
    }
    if "fluentd-buffer-limit" in options:
        settings["buffer_bytes"] = _read_buffer_bytes(options)
    if parse_bool_option(options.get("fluentd-async", "")):
        settings["drops"] = True
    return settings


def _pack_string(text: bytes) -> bytes:
    """Encode the text as a MessagePack string."""
    size = len(text)
    if size < 32:
        return bytes([0xA0 | size]) + text
    if size < 1 << 8:
        return b"\xd9%c%b" % (size, text)
    if size < 1 << 16:
        return b"\xda" + struct.pack(">H", size) + text
    return b"\xdb" + struct.pack(">I", size) + text


class FluentdDestination(SocketDestination):
    async def send(self, lines: list[QueuedLine]) -> AsyncGenerator[QueuedLine, None]:
        """Send the lines, yielding each once it is written or, if required, acknowledged."""
        if not self.settings["answered"]:
            async for line in super().send(lines):
                yield line
            return
        await self.connect()
        for start in range(0, len(lines), _MAX_UNACKED):
            batch = [(line, b64encode(os.urandom(18))) for line in lines[start:][:_MAX_UNACKED]]
            for line, chunk_id in batch:
                await self.write(
                    self._pack(line, b"\x81" + _pack_string(b"chunk") + _pack_string(chunk_id))
                )
            for line, chunk_id in batch:
                await self.read_until(chunk_id)
                yield line

    def encode(self, line: QueuedLine) -> list[bytes]:
        """Return the line as one forward protocol message, without requesting an acknowledgment."""
        return [self._pack(line, b"\x80")]

    def _pack(self, line: QueuedLine, options: bytes) -> bytes:
        """Encode a line as a forward protocol message; `options` is an encoded MessagePack map.

        A part of a split line also gets the `partial_*` fields.
        """
        fields = dict(self.settings["fields"])
        if line.partial_id:
            fields["partial_message"] = "true"
            fields["partial_id"] = line.partial_id
            fields["partial_ordinal"] = str(line.ordinal)
            fields["partial_last"] = str(line.is_last).lower()
        fields |= {"source": line.stream, "log": line.text}
        second, nanos = divmod(line.time_ns, 1_000_000_000)
        if self.settings["nanoseconds"]:
            timestamp = b"\xd7\x00" + struct.pack(">II", second, nanos)
        else:
            timestamp = b"\xce" + struct.pack(">I", second)
        strings = (_pack_string(text.encode()) for pair in fields.items() for text in pair)
        record = b"\xde" + struct.pack(">H", len(fields)) + b"".join(strings)
        return b"\x94" + _pack_string(self.settings["tag"].encode()) + timestamp + record + options

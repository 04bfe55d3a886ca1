"""The `splunk` driver: its options, and events for Splunk's HTTP event collector.

inline  {"line": text, "source": stream, "tag": ..., "attrs": {...}}
json    the same, but a line that is valid JSON is embedded unquoted
raw     "tag key=value ... text"

`splunk-verify-connection` has no effect: an unreachable collector never prevents a start.
"""

import gzip
import json
import uuid
from collections.abc import AsyncGenerator, Mapping
from typing import Any
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument
from sampan.logs import tags
from sampan.logs.destinations import HttpDestination
from sampan.logs.option_values import parse_bool_option, try_parse_int
from sampan.logs.queue import QueuedLine

_BOOL_OPTIONS = (
    *("splunk-insecureskipverify", "splunk-gzip"),
    *("splunk-index-acknowledgment", "splunk-verify-connection"),
)
OPTIONS = frozenset(
    {"splunk-url", "splunk-token", "splunk-source", "splunk-sourcetype", "splunk-index"}
    | {"splunk-capath", "splunk-caname", "splunk-format", "splunk-gzip-level", *_BOOL_OPTIONS}
)
FLUSH_INTERVAL_S = 5
_COLLECTOR_PATH = "/services/collector/event/1.0"
_BATCH_SIZE = 1000
_PERMANENT_ERROR_STATUSES = (400, 413)  # permanent errors, which are not retried


class _DriverInitError(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"failed to initialize logging driver: {reason}")


def check_start_options(options: Mapping[str, str]) -> None:
    """Check the options that dockerd checks only when a container starts.

    Raises InvalidArgument for a missing or invalid URL or token, an unreadable CA file, or an
    invalid boolean, gzip level or format.
    """
    if "splunk-url" not in options:
        raise _DriverInitError("splunk: splunk-url is expected")
    _parse_url(options["splunk-url"])
    if "splunk-token" not in options:
        raise _DriverInitError("splunk: splunk-token is expected")
    if any(character < " " for character in options["splunk-token"]):
        raise _DriverInitError("splunk: splunk-token is not valid")
    for name in _BOOL_OPTIONS:
        parse_bool_option(options.get(name, ""), "failed to initialize logging driver: ")
    if ca := options.get("splunk-capath"):
        _check_readable(ca)
    if text := options.get("splunk-gzip-level"):
        level = try_parse_int(text)
        if level is None:
            raise _DriverInitError(f'strconv.ParseInt: parsing "{text}": invalid syntax')
        if not -1 <= level <= 9:
            raise _DriverInitError(
                f"not supported level '{text}' for splunk-gzip-level "
                "(supported values between -1 and 9)"
            )
    if (log_format := options.get("splunk-format", "inline")) not in {"inline", "json", "raw"}:
        raise _DriverInitError(
            f"unknown format specified {log_format}, supported formats are inline, json and raw"
        )


def _check_readable(path: str) -> None:
    """Raise InvalidArgument unless the file can be opened for reading."""
    try:
        with open(path, "rb"):  # noqa: PTH123 - only whether it can be read
            return
    except OSError as error:
        raise _DriverInitError(f"open {path}: {str(error.strerror).lower()}") from error


def _parse_url(text: str) -> str:
    """Return the collector's event endpoint for a `scheme://host[:port]` URL.

    Raises InvalidArgument for any other URL, such as one with a path.
    """
    try:
        parts = urlsplit(text)
        _ = parts.port
    except ValueError as error:
        raise _DriverInitError(
            f"splunk: failed to parse {text} as url value in splunk-url"
        ) from error
    has_extra_parts = parts.path not in {"", "/"} or parts.query or parts.fragment or parts.username
    if parts.scheme not in {"http", "https"} or not parts.hostname or has_extra_parts:
        raise _DriverInitError(
            "splunk: expected format scheme://dns_name_or_ip:port for splunk-url"
        )
    return f"{parts.scheme}://{parts.netloc}{_COLLECTOR_PATH}"


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `splunk` driver's options into the log sender's settings.

    An explicitly empty `tag` means no tag. `gzip` is the level, or None without compression.
    """
    common = {"host": context.hostname} | {
        name: options[f"splunk-{name}"]
        for name in ("source", "sourcetype", "index")
        if options.get(f"splunk-{name}")
    }
    return {
        "url": _parse_url(options["splunk-url"]),
        "tls": {
            "ca": options.get("splunk-capath", ""),
            "verify": not parse_bool_option(options.get("splunk-insecureskipverify", "")),
            "name": options.get("splunk-caname", ""),
        },
        "token": options["splunk-token"],
        "common": common,
        # The event format: inline, json or raw.
        "form": options.get("splunk-format", "inline"),
        "tag": "" if options.get("tag") == "" else tags.render_tag(options, context),
        "attrs": tags.select_attributes(options, context),
        "gzip": int(options.get("splunk-gzip-level") or -1)
        if parse_bool_option(options.get("splunk-gzip", ""))
        else None,
        "channel": parse_bool_option(options.get("splunk-index-acknowledgment", "")),
        # The flush interval.
        "every_s": FLUSH_INTERVAL_S,
    }


def _is_json(text: str) -> bool:
    """Return whether every JSON reader accepts the text, which excludes Python's NaN."""
    try:
        json.loads(text, parse_int=float, parse_constant=int)  # int("NaN") raises
    except (ValueError, RecursionError):
        return False
    return True


class SplunkDestination(HttpDestination):
    async def send(self, lines: list[QueuedLine]) -> AsyncGenerator[QueuedLine, None]:
        """Post the lines in batches, yielding the last line of each batch once it is posted."""
        for start in range(0, len(lines), _BATCH_SIZE):
            batch = lines[start : start + _BATCH_SIZE]
            if body := "".join(map(self._encode, batch)).encode():
                await self._post_events(body)
            yield batch[-1]

    async def _post_events(self, body: bytes) -> None:
        """Post events. Report and drop them on HTTP 400 or 413; else raise on failure."""
        headers = {"Authorization": f"Splunk {self.settings['token']}"}
        if self.settings["gzip"] is not None:
            body = gzip.compress(body, self.settings["gzip"])
            headers["Content-Encoding"] = "gzip"
        if self.settings["channel"]:
            headers["X-Splunk-Request-Channel"] = str(uuid.uuid4())
        status, detail = await self.post(headers, body)
        if status in _PERMANENT_ERROR_STATUSES:
            self.report(detail)
        elif status != 200:
            raise ConnectionError(detail)

    def _encode(self, line: QueuedLine) -> str:
        """Return a line as a JSON event in the configured format; "" for a blank raw line."""
        log_format = self.settings["form"]
        tag = self.settings["tag"]
        attrs = self.settings["attrs"]
        text = line.text
        if log_format == "raw":
            if not text.strip():  # the collector refuses such events
                return ""
            parts = [tag, *(f"{name}={value}" for name, value in attrs.items()), text]
            event = json.dumps(" ".join(filter(None, parts)))
        else:
            value = text if log_format == "json" and _is_json(text) else json.dumps(text)
            event_fields = {"source": line.stream, "tag": tag, "attrs": attrs}
            event = (
                f'{{"line":{value},{json.dumps({k: v for k, v in event_fields.items() if v})[1:]}'
            )
        second, nanos = divmod(line.time_ns, 1_000_000_000)
        envelope = {"time": f"{second}.{nanos // 1000:06d}"} | self.settings["common"]
        return f'{{"event":{event},{json.dumps(envelope)[1:]}'

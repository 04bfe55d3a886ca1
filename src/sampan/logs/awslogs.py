"""The `awslogs` driver: its options, and events of a CloudWatch Logs stream.

With a multiline pattern, the lines up to the next match form one event. Empty events are skipped.
https://docs.aws.amazon.com/AmazonCloudWatchLogs/latest/APIReference/API_PutLogEvents.html

The region comes from the options or AWS_REGION, never from Amazon's metadata service; awssign.py
finds the credentials. `awslogs-credentials-endpoint` is refused.
"""

import asyncio
import json
import os
import re
from collections.abc import AsyncGenerator, Iterator, Mapping
from functools import cached_property
from typing import Any
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument
from sampan.logs import awssign, tags
from sampan.logs.destinations import HttpDestination
from sampan.logs.option_values import parse_bool_option, try_parse_int
from sampan.logs.queue import QueuedLine

_BOOL_OPTIONS = ("awslogs-create-group", "awslogs-create-stream")
_INT_OPTIONS = ("awslogs-force-flush-interval-seconds", "awslogs-max-buffered-events")
_DATETIME_FORMAT_OPTION = "awslogs-datetime-format"
_MULTILINE_OPTION = "awslogs-multiline-pattern"
_CREDENTIALS_OPTION = "awslogs-credentials-endpoint"
OPTIONS = frozenset(
    {"awslogs-region", "awslogs-endpoint", "awslogs-group", "awslogs-stream", "awslogs-format"}
    | {
        _DATETIME_FORMAT_OPTION,
        _MULTILINE_OPTION,
        _CREDENTIALS_OPTION,
        *_BOOL_OPTIONS,
        *_INT_OPTIONS,
    }
)
MAX_EVENT_BYTES = 262144 - 26  # CloudWatch's event size limit, less its overhead
DEFAULT_FLUSH_INTERVAL_S = 5
DEFAULT_MAX_BUFFERED_EVENTS = 4096
# limits of one request
_MAX_BATCH_EVENTS = 10_000
_MAX_BATCH_BYTES = 1 << 20
_EMF = "json/emf"
_STRFTIME_PATTERNS = {  # directive -> regex
    "%a": "(?:Mon|Tue|Wed|Thu|Fri|Sat|Sun)",
    "%A": "(?:Monday|Tuesday|Wednesday|Thursday|Friday|Saturday|Sunday)",
    "%w": "[0-6]",
    "%d": "(?:0[1-9]|[12][0-9]|3[01])",
    "%b": "(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)",
    "%B": "(?:January|February|March|April|May|June|July|August|September|October|November"
    "|December)",
    "%m": "(?:0[1-9]|1[0-2])",
    "%Y": r"\d{4}",
    "%y": r"\d{2}",
    "%H": "(?:[01][0-9]|2[0-3])",
    "%I": "(?:0[0-9]|1[0-2])",
    "%p": "[AP]M",
    "%M": "[0-5][0-9]",
    "%S": "[0-5][0-9]",
    "%f": r"\d{6}",
    "%z": r"[+-]\d{4}",
    "%Z": "[A-Z]{1,4}T",
    "%j": "(?:[0-2][0-9][0-9]|3[0-6][0-9])",
    "%L": r"\.\d{3}",
}


def check_options(options: Mapping[str, str]) -> None:
    """Raise InvalidArgument for options that can't be used.

    That includes a missing group, an invalid boolean, count, format or pattern, a credentials
    endpoint, and any two of datetime format, multiline pattern and `awslogs-format`.
    `check_start_options` checks the region and endpoint.
    """
    if not options.get("awslogs-group"):
        raise InvalidArgument("must specify a value for log opt 'awslogs-group'")
    for name in _BOOL_OPTIONS:
        parse_bool_option(options.get(name, ""), f"must specify valid value for log opt '{name}': ")
    for name in _INT_OPTIONS:
        text = options.get(name)
        if text and (try_parse_int(text) or 0) <= 0:
            raise InvalidArgument(f"must specify a positive integer for log opt '{name}': {text}")
    if _DATETIME_FORMAT_OPTION in options and _MULTILINE_OPTION in options:
        raise InvalidArgument(
            f"you cannot configure log opt '{_DATETIME_FORMAT_OPTION}' "
            f"and '{_MULTILINE_OPTION}' at the same time"
        )
    if log_format := options.get("awslogs-format"):
        if log_format != _EMF:
            raise InvalidArgument(f"unsupported log format '{log_format}'")
        if _DATETIME_FORMAT_OPTION in options or _MULTILINE_OPTION in options:
            raise InvalidArgument(
                f"you cannot configure log opt '{_DATETIME_FORMAT_OPTION}' "
                f"or '{_MULTILINE_OPTION}' when log opt 'awslogs-format' is set to '{_EMF}'"
            )
    tags.compile_pattern(_make_pattern(options))
    if options.get(_CREDENTIALS_OPTION):
        raise InvalidArgument(
            f"log opt '{_CREDENTIALS_OPTION}' isn't supported: "
            "give the daemon keys in its environment or in ~/.aws/credentials"
        )


def check_start_options(options: Mapping[str, str]) -> None:
    """Raise InvalidArgument for a missing or malformed region, or an invalid endpoint.

    dockerd checks these only when a container starts.
    """
    region = _choose_region(options)
    if not re.fullmatch("[a-z0-9-]+", region):
        raise InvalidArgument(
            "failed to initialize logging driver: cannot determine region for awslogs driver: "
            + (
                f"'{region}' is not a region"
                if region
                else "set awslogs-region or the daemon's AWS_REGION"
            )
        )
    _choose_url(options)


def _choose_region(options: Mapping[str, str]) -> str:
    """Return `awslogs-region`, else the daemon's AWS_REGION, else ""."""
    return options.get("awslogs-region") or os.environ.get("AWS_REGION", "")


def _make_pattern(options: Mapping[str, str]) -> str:
    """Return the regex that starts a multi-line log event, or "" if the options set none.

    A datetime format is converted to a regex, without its unknown directives.
    """
    if datetime_format := options.get(_DATETIME_FORMAT_OPTION):
        return re.sub("%.", lambda match: _STRFTIME_PATTERNS.get(match[0], ""), datetime_format)
    return options.get(_MULTILINE_OPTION, "")


def _choose_url(options: Mapping[str, str]) -> str:
    """Return the CloudWatch Logs endpoint from the options, or else the region's.

    The result is `scheme://host/`. Raises InvalidArgument unless the endpoint is an HTTP(S) URL
    without a path or user.
    """
    region = _choose_region(options)
    suffix = ".cn" if region.startswith("cn-") else ""
    url = options.get("awslogs-endpoint") or f"https://logs.{region}.amazonaws.com{suffix}"
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError as error:
        raise InvalidArgument(f"invalid awslogs-endpoint '{url}'") from error
    is_bare_host = parts.hostname and parts.path in {"", "/"} and not parts.username
    if parts.scheme not in {"http", "https"} or not is_bare_host:
        raise InvalidArgument(f"invalid awslogs-endpoint '{url}'")
    return f"{parts.scheme}://{parts.netloc}/"


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `awslogs` driver's options into the log sender's settings.

    The stream name defaults to the rendered `tag`, or else the full container ID.
    """
    stream = tags.render(options.get("tag") or "{{.FullID}}", context)
    return {
        "url": _choose_url(options),
        "region": _choose_region(options),
        "group": options["awslogs-group"],
        "stream": options.get("awslogs-stream") or stream,
        "create_group": parse_bool_option(options.get("awslogs-create-group", "")),
        "create_stream": parse_bool_option(options.get("awslogs-create-stream") or "true"),
        "pattern": _make_pattern(options),
        # The log format header: "json/emf" or "".
        "form": options.get("awslogs-format", ""),
        "line_bytes": MAX_EVENT_BYTES,
        # The flush interval.
        "every_s": int(options.get(_INT_OPTIONS[0]) or DEFAULT_FLUSH_INTERVAL_S),
        "buffer_messages": int(options.get(_INT_OPTIONS[1]) or DEFAULT_MAX_BUFFERED_EVENTS),
    }


class AwsDestination(HttpDestination):
    _has_stream = False

    @cached_property
    def _credentials(self) -> awssign.AwsCredentialsProvider:
        return awssign.AwsCredentialsProvider()

    async def send(self, lines: list[QueuedLine]) -> AsyncGenerator[QueuedLine, None]:
        """Send the lines as batches of events, yielding the last line of each batch.

        With a multiline pattern, the last of several events is left for the next call.
        """
        groups = list(self._group_lines(lines))
        if self.settings["pattern"] and len(groups) > 1:
            groups.pop()  # the last event may continue in later lines
        newline = "\n" if self.settings["pattern"] else ""
        max_events = min(_MAX_BATCH_EVENTS, self.settings["buffer_messages"])
        events: list[dict[str, Any]] = []
        size = 0
        last = lines[0]
        for group in groups:
            text = "".join(line.text + newline for line in group)
            event_bytes = len(text.encode()) + 26
            if events and (len(events) == max_events or size + event_bytes > _MAX_BATCH_BYTES):
                await self._put_events(events)
                yield last
                events = []
                size = 0
            if text:
                events.append({"timestamp": group[0].time_ns // 1_000_000, "message": text})
            size = size + event_bytes
            last = group[-1]
        if events:
            await self._put_events(events)
        yield last

    def _group_lines(self, lines: list[QueuedLine]) -> Iterator[list[QueuedLine]]:
        """Yield the lines of each event; a pattern match or the size limit starts a new event.

        Without a pattern, each line is an event.
        """
        # The empty pattern matches all lines.
        starts_event = re.compile(self.settings["pattern"]).search
        group: list[QueuedLine] = []
        size = 0
        for line in lines:
            line_bytes = len(line.text.encode()) + 1
            if group and (starts_event(line.text) or size + line_bytes > MAX_EVENT_BYTES):
                yield group
                group = []
                size = 0
            group.append(line)
            size += line_bytes
        yield group

    async def _put_events(self, events: list[dict[str, Any]]) -> None:
        """Sort `events` in place and send them, creating the stream if so configured.

        Tries once more if the stream is missing. Events rejected as invalid are reported and
        dropped. Other failures raise ConnectionError.
        """
        events.sort(key=lambda event: event["timestamp"])  # the clock may have been set back
        for _ in range(2):
            if self.settings["create_stream"] and not self._has_stream:
                await self._create_stream()
            failure = await self._call("PutLogEvents", logEvents=events)
            self._has_stream = "ResourceNotFoundException" not in failure
            if self._has_stream:
                break
        if "InvalidParameterException" in failure:
            self.report(failure)
        elif failure:
            raise ConnectionError(failure)

    async def _create_stream(self) -> None:
        """Create the log stream and, if so configured, its group. Raises ConnectionError."""
        failure = await self._call("CreateLogStream")
        if "ResourceNotFoundException" in failure and self.settings["create_group"]:
            failure = await self._call("CreateLogGroup") or await self._call("CreateLogStream")
        if failure:
            raise ConnectionError(failure)

    async def _call(self, action: str, **arguments: object) -> str:
        """Make a signed request; return AWS's error, or "" on success or "already exists"."""
        arguments["logGroupName"] = self.settings["group"]
        if action != "CreateLogGroup":
            arguments["logStreamName"] = self.settings["stream"]
        body = json.dumps(arguments, ensure_ascii=False).encode()
        headers = {
            "Content-Type": "application/x-amz-json-1.1",
            "X-Amz-Target": f"Logs_20140328.{action}",
        }
        if self.settings["form"] and action == "PutLogEvents":
            headers["X-Amzn-Logs-Format"] = self.settings["form"]
        host = urlsplit(self.settings["url"]).netloc
        credentials = await asyncio.to_thread(self._credentials.find)
        headers |= awssign.sign_request(credentials, host, self.settings["region"], headers, body)
        status, detail = await self.post(headers | {"Host": host}, body)
        return "" if status == 200 or "ResourceAlreadyExistsException" in detail else detail

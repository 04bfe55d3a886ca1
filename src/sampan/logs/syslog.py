"""The `syslog` driver: its options, and messages in dockerd's formats.

    ""            <30>Jan  2 15:04:05 tag[pid]: text
    rfc3164       <30>Jan  2 15:04:05 host tag[pid]: text
    rfc5424       <30>1 2026-01-02T15:04:05Z host tag pid tag - text
    rfc5424micro  the same with microseconds

stdout has severity 6 (info), and stderr 3 (error). Each message ends with a newline, which is the
delimiter on a stream. The rfc5424 formats over TLS use octet counting instead (RFC 5425). A line
longer than 16 KiB becomes several messages.
"""

import os
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument
from sampan.logs import tags
from sampan.logs.destinations import SEVERITIES, SocketDestination
from sampan.logs.queue import QueuedLine

LOCAL_SYSLOG_PATHS = ("/dev/log", "/var/run/syslog", "/var/run/log")  # local syslog sockets
OPTIONS = frozenset(
    {"syslog-address", "syslog-facility", "syslog-format"}
    | {"syslog-tls-ca-cert", "syslog-tls-cert", "syslog-tls-key", "syslog-tls-skip-verify"}
)
_DEFAULT_PORT = 514
_FORMATS = ("", "rfc3164", "rfc5424", "rfc5424micro")
_BASE_FACILITIES = (
    "kern",
    "user",
    "mail",
    "daemon",
    "auth",
    "syslog",
    "lpr",
    "news",
    "uucp",
    "cron",
)
_FACILITIES = {
    name: number for number, name in enumerate((*_BASE_FACILITIES, "authpriv", "ftp"))
} | {f"local{number}": 16 + number for number in range(8)}


def check_options(options: Mapping[str, str]) -> None:
    """Raise InvalidArgument for an invalid address, facility or format."""
    parse_address(options.get("syslog-address", ""))
    parse_facility(options.get("syslog-facility", ""))
    if options.get("syslog-format", "") not in _FORMATS:
        raise InvalidArgument("Invalid syslog format")


def parse_address(text: str) -> dict[str, Any]:
    """Return the destination's settings for a `syslog-address`.

    Raises InvalidArgument. They are `network`, and `paths` or `host` and `port` (default 514). An
    empty address means the local syslog sockets.
    """
    if not text:
        return {"network": "unixgram", "paths": LOCAL_SYSLOG_PATHS}
    scheme, separator, rest = text.partition("://")
    if not separator or scheme not in {"unix", "unixgram", "udp", "tcp", "tcp+tls"}:
        raise InvalidArgument(f"unsupported syslog address: '{text}'")
    if scheme.startswith("unix"):
        if not rest.startswith("/"):
            raise InvalidArgument(f"syslog-address must name an absolute path: '{text}'")
        return {"network": scheme, "paths": (rest,)}
    try:
        parts = urlsplit(f"//{rest}")
        host = parts.hostname or ""
        port = parts.port or _DEFAULT_PORT
    except ValueError as error:
        raise InvalidArgument(f"invalid syslog-address '{text}': {error}") from error
    if not host:
        raise InvalidArgument(f"invalid syslog-address '{text}': no host")
    return {"network": scheme, "host": host, "port": port}


def parse_facility(text: str) -> int:
    """Return the number of a facility, given by name or number; the default is `daemon`.

    Raises InvalidArgument for an unknown facility.
    """
    if not text:
        return _FACILITIES["daemon"]
    if text in _FACILITIES:
        return _FACILITIES[text]
    if text.isdecimal() and int(text) <= 23:
        return int(text)
    raise InvalidArgument("invalid syslog facility")


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `syslog` driver's options into the log sender's settings.

    Any non-empty `syslog-tls-skip-verify`, even "false", disables verification.
    """
    return parse_address(options.get("syslog-address", "")) | {
        "facility": parse_facility(options.get("syslog-facility", "")),
        "format": options.get("syslog-format", ""),
        "tag": tags.render_tag(options, context),
        "tls": {
            "ca": options.get("syslog-tls-ca-cert", ""),
            "cert": options.get("syslog-tls-cert", ""),
            "key": options.get("syslog-tls-key", ""),
            "verify": not options.get("syslog-tls-skip-verify"),  # as in Docker, `false` skips too
        },
    }


class SyslogDestination(SocketDestination):
    def encode(self, line: QueuedLine) -> list[bytes]:
        """Return the line as one message in the configured format, with its time in local time."""
        log_format = self.settings["format"]
        tag = self.settings["tag"]
        pid = self.settings["pid"]
        priority = self.settings["facility"] << 3 | SEVERITIES[line.stream]
        local_time = datetime.fromtimestamp(line.time_ns / 1e9, UTC).astimezone()
        host = os.uname().nodename
        if log_format.startswith("rfc5424"):
            timestamp = local_time.isoformat(
                timespec="seconds" if log_format == "rfc5424" else "microseconds"
            )
            header = f"<{priority}>1 {timestamp.replace('+00:00', 'Z')} {host} {tag} {pid} {tag} - "
        else:
            host_field = f"{host} " if log_format else ""
            header = f"<{priority}>{local_time:%b %e %H:%M:%S} {host_field}{tag}[{pid}]: "
        message = header.encode() + line.data + b"\n"
        uses_octet_counting = self.settings["network"] == "tcp+tls" and log_format.startswith(
            "rfc5424"
        )
        return [b"%d %b" % (len(message), message) if uses_octet_counting else message]

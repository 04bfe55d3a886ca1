"""The `journald` driver: a container's lines as entries of the systemd journal.

An entry is one datagram in the journal's native protocol: fields `NAME=value\\n`, or
`NAME\\n<length, 64 bit LE><value>\\n` for a value with newlines. The fields are dockerd's. An entry
that is too large for a datagram is written to a sealed memfd, whose descriptor is sent instead.
"""

import fcntl
import os
import re
import socket
from collections.abc import Mapping
from typing import Any

from sampan.linux import libc
from sampan.logs import tags
from sampan.logs.destinations import SEVERITIES, SocketDestination
from sampan.logs.queue import QueuedLine

JOURNAL_SOCKET = "/run/systemd/journal/socket"


def make_settings(options: Mapping[str, str], context: tags.LogTagContext) -> dict[str, Any]:
    """Turn the `journald` driver's options into the log sender's settings.

    Selected labels and environment variables become additional fields, with sanitized names.
    """
    tag = tags.render_tag(options, context)
    base_fields = {
        "CONTAINER_ID": context.id[:12],
        "CONTAINER_ID_FULL": context.id,
        "CONTAINER_NAME": context.name,
        "CONTAINER_TAG": tag,
        "IMAGE_NAME": context.image_name,
        "SYSLOG_IDENTIFIER": tag,
    }
    extra = {
        _sanitize_field_name(name): text
        for name, text in tags.select_attributes(options, context).items()
    }
    fields = base_fields | {name: text for name, text in extra.items() if name}
    return {"network": "unixgram", "paths": [JOURNAL_SOCKET], "fields": fields}


def _sanitize_field_name(name: str) -> str:
    """Uppercase a name, replace all but A-Z and 0-9 by `_`, and strip leading underscores."""
    return re.sub(r"[^A-Z0-9]", "_", name.upper()).lstrip("_")


def _pack_field(name: str, value: bytes) -> bytes:
    """Encode one field in the systemd journal's native protocol."""
    if b"\n" in value:
        return b"%b\n%b%b\n" % (name.encode(), len(value).to_bytes(8, "little"), value)
    return b"%b=%b\n" % (name.encode(), value)


class JournaldDestination(SocketDestination):
    def encode(self, line: QueuedLine) -> list[bytes]:
        """Return the line as one journal entry; parts of a split line get CONTAINER_PARTIAL_*."""
        fields = self.settings["fields"] | {"PRIORITY": str(SEVERITIES[line.stream])}
        if line.partial_id:
            fields["CONTAINER_PARTIAL_ID"] = line.partial_id
            fields["CONTAINER_PARTIAL_ORDINAL"] = str(line.ordinal)
            fields["CONTAINER_PARTIAL_LAST"] = str(line.is_last).lower()
        if not line.is_last:
            fields["CONTAINER_PARTIAL_MESSAGE"] = "true"
        packed = b"".join(_pack_field(name, text.encode()) for name, text in fields.items())
        return [packed + _pack_field("MESSAGE", line.data)]

    def send_large(self, sock: socket.socket, message: bytes) -> None:
        """Pass a message that is too large for a datagram as a sealed memory file."""
        with os.fdopen(libc.memfd_create("journal-entry"), "wb") as file:
            file.write(message)
            file.flush()
            fcntl.fcntl(file, libc.F_ADD_SEALS, libc.ALL_SEALS)
            socket.send_fds(sock, [b""], [file.fileno()])

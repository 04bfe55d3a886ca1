"""The stored formats of objects with an egress allowlist (docs/internals/on-disk.md). Pure.

A release that does not know the label would run such an object unrestricted. Each object with the
label therefore gets a format that those releases refuse, and all other objects keep theirs.
"""

import re

from sampan.errors import Unsupported

_LABEL_KEY = re.compile(rb'(?i)" *org\.sampan\.egress *"\s*:')
_HEADER = b"format "  # neither JSON nor protobuf can begin like this


def has_allowlist(body: bytes) -> bool:
    """Return whether an encoded object has the label as a JSON key, at any depth."""
    return _LABEL_KEY.search(body) is not None


def add_format_line(body: bytes, version: int, embedded: bytes = b"") -> bytes:
    """Prepend `format VERSION` to a document that has an allowlist, and no version field.

    `embedded` is what the document contains in base64.
    """
    return b"%s%d\n%s" % (_HEADER, version, body) if has_allowlist(body + embedded) else body


def strip_format_line(body: bytes, newest_version: int) -> bytes:
    """Undo `add_format_line`. Raises Unsupported for a newer format."""
    if not body.startswith(_HEADER):
        return body
    line, _, content = body.partition(b"\n")
    if int(line.removeprefix(_HEADER)) > newest_version:
        raise Unsupported(
            f"a record was written by a newer version of Sampan ({line.decode()})",
            hint="upgrade, or use another --data-root",
        )
    return content

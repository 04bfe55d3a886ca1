"""Random identifiers in Docker's format: 64 hexadecimal digits, shown as the first 12."""

import secrets
from typing import NewType

ContainerId = NewType("ContainerId", str)
ExecId = NewType("ExecId", str)
NetworkId = NewType("NetworkId", str)
EndpointId = NewType("EndpointId", str)

SHORT_ID_LENGTH = 12


def random_id() -> str:
    """Return 64 random hexadecimal digits. The first 12, a hostname, are never all decimal."""
    while True:
        identifier = secrets.token_hex(32)
        if not identifier[:SHORT_ID_LENGTH].isdecimal():
            return identifier


def shorten_id(identifier: str) -> str:
    """Return the first 12 digits of an id, without a `sha256:` prefix."""
    return identifier.removeprefix("sha256:")[:SHORT_ID_LENGTH]


def describe_volume(name: str) -> str:
    """Return "anonymous volume SHORT_ID" for a 64-digit hexadecimal name, or else the name."""
    is_random = len(name) == 64 and not name.strip("0123456789abcdef")
    return f"anonymous volume {name[:SHORT_ID_LENGTH]}" if is_random else name

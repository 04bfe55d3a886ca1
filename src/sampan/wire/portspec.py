"""`[[IP:]HOST:]CONTAINER[/PROTOCOL]`, a published port in short form, with ranges on both sides.

This parser serves both `-p` and Compose files. A range of container ports yields one entry per
port. A range of host ports for one container port remains a range, from which a free port is
allocated later.
"""

from __future__ import annotations

from sampan.errors import InvalidArgument

PROTOCOLS = frozenset({"tcp", "udp", "sctp"})
MAX_PORT = 65535


class BadPort(InvalidArgument):
    """A published port can't be parsed. The message is Docker's."""


class PortMapping:
    """One container port; `host` is "" for any free port, or a range as text."""

    __slots__ = ("address", "host", "protocol", "target")

    def __init__(self, target: int, protocol: str, host: str, address: str) -> None:
        self.target = target
        self.protocol = protocol
        self.host = host
        self.address = address


def parse_published(spec: str) -> list[PortMapping]:
    """Parse a `-p` value into one entry for each container port, in order. Raises BadPort."""
    *host_parts, container = spec.split(":")
    host = host_parts.pop() if host_parts else ""
    address = _parse_address(":".join(host_parts))
    number, _, protocol = container.partition("/")
    protocol = (protocol or "tcp").lower()
    if not number:
        raise BadPort(f"no port specified: {spec}<empty>")
    first, last = _parse_named_range(number, "containerPort")
    low, high = _parse_named_range(host, "hostPort") if host else (0, 0)
    if host and first != last and last - first != high - low:
        raise BadPort(f"invalid ranges specified for container and host Ports: {number} and {host}")
    if protocol not in PROTOCOLS:
        raise BadPort(f"invalid proto: {protocol}")
    if first == last and low != high:
        return [PortMapping(first, protocol, f"{low}-{high}", address)]
    return [
        PortMapping(first + offset, protocol, str(low + offset) if host else "", address)
        for offset in range(last - first + 1)
    ]


def _parse_address(text: str) -> str:
    """Return the IP address, which may be empty, without brackets; raise BadPort if invalid."""
    bare = text.removeprefix("[").removesuffix("]")
    if bare:
        from ipaddress import ip_address

        try:
            ip_address(bare.partition("%")[0])
        except ValueError as error:
            raise BadPort(f"invalid IP address: {bare}") from error
    return bare


def _parse_named_range(text: str, field_name: str) -> tuple[int, int]:
    """Parse a port or range into its first and last port; BadPort mentions `field_name`."""
    try:
        return parse_port_range(text)
    except ValueError as error:
        raise BadPort(f"invalid {field_name}: {text}") from error


def parse_port_range(text: str) -> tuple[int, int]:
    """Parse `80` or `80-90` into the first and last port. Raises ValueError with Go's message."""
    first, dash, last = text.partition("-")
    low = _parse_port(first)
    high = _parse_port(last) if dash else low
    if high < low:
        raise ValueError(f"invalid range specified for port: {text}")
    return low, high


def _parse_port(text: str) -> int:
    """Parse a decimal port from 0 to 65535. Raises ValueError with Go's message."""
    if not (text.isascii() and text.isdecimal()):
        raise ValueError(f'strconv.ParseUint: parsing "{text}": invalid syntax')
    if int(text) > MAX_PORT:
        raise ValueError(f'strconv.ParseUint: parsing "{text}": value out of range')
    return int(text)

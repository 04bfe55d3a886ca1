"""Resolve a node's listen, advertise and data path addresses.

The rules and messages are dockerd's: each is an IP address or an interface name, with an optional
port. The default is the system's only address. The CLI recognises "could not choose an IP address
to advertise" and adds which option to use.
"""

import ipaddress
import socket
from collections.abc import Sequence

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.swarm.membership.defaults import LISTEN_PORT

BAD_LISTEN_MESSAGE = (
    "listen address must be an IP address or network interface (with optional port number)"
)
BAD_ADVERTISE_MESSAGE = (
    "advertise address must be a non-zero IP address or network interface "
    "(with optional port number)"
)
BAD_DATA_PATH_MESSAGE = (
    "data path address must be a non-zero IP address or network interface (without a port number)"
)
NO_IP_MESSAGE = "could not find the system's IP address"
AMBIGUOUS_MESSAGE = (
    "could not choose an IP address to advertise since this system has multiple addresses"
)


class HostInterface(Struct, frozen=True):
    """A network interface that is up; its `addresses` have no prefix lengths."""

    name: str
    addresses: tuple[str, ...]
    loopback: bool = False


class NodeAddresses(Struct, frozen=True):
    """A node's addresses. `advertise` is host:port, or "" until derived from a manager route."""

    listen_host: str
    listen_port: int
    advertise: str
    data_path: str

    @property
    def advertise_host(self) -> str:
        return split_address(self.advertise)[0] if self.advertise else ""


def split_address(text: str) -> tuple[str, int | None]:
    """Split `host`, `host:port`, `[v6]`, `[v6]:port` or `v6`. Raises ValueError."""
    if text.startswith("["):
        host, bracket, rest = text[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")):
            raise ValueError(text)
        return host, _parse_port(rest[1:]) if rest else None
    if text.count(":") > 1:
        return text, None
    host, colon, port = text.partition(":")
    return host, _parse_port(port) if colon else None


def join_address(host: str, port: int) -> str:
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _parse_port(text: str) -> int:
    """Parse a port from 1 to 65535. Raises ValueError."""
    port = int(text)
    if not 0 < port < 65536:
        raise ValueError(text)
    return port


def parse_remote(text: str) -> str:
    """Return a manager's address as host:port, without `tcp://`; the port defaults to 2377.

    Raises InvalidArgument.
    """
    try:
        host, port = split_address(text.removeprefix("tcp://"))
    except ValueError:
        host = ""
        port = None
    if not host:
        raise InvalidArgument(f'invalid remote address "{text}": invalid address')
    return join_address(host, port or LISTEN_PORT)


def resolve_addresses(
    interfaces: Sequence[HostInterface],
    *,
    listen: str,
    advertise: str,
    data_path: str,
    autodetect: bool = True,
) -> NodeAddresses:
    """Resolve the requested addresses.

    Raises InvalidArgument with dockerd's messages. The advertise address defaults to a specific
    listen address, or else, with `autodetect`, to the system's only address. Its port defaults to
    the listen port, and the data path address to its host.
    """
    try:
        host, port = split_address(listen.removeprefix("tcp://"))
    except ValueError:
        host = ""
        port = None
    if not host:
        raise InvalidArgument(f'invalid ListenAddr "{listen}": invalid address')
    port = port or LISTEN_PORT
    listen_host = _resolve_host(interfaces, host, BAD_LISTEN_MESSAGE, allow_unspecified=True)
    if advertise:
        advertised = _resolve_advertised(interfaces, advertise, port)
    elif not ipaddress.ip_address(listen_host).is_unspecified:
        advertised = join_address(listen_host, port)
    else:
        advertised = join_address(get_system_address(interfaces), port) if autodetect else ""
    data_path_addr = (
        _resolve_host(interfaces, data_path, BAD_DATA_PATH_MESSAGE) if data_path else ""
    )
    return NodeAddresses(
        listen_host,
        port,
        advertised,
        data_path_addr or (split_address(advertised)[0] if advertised else ""),
    )


def _resolve_advertised(interfaces: Sequence[HostInterface], text: str, port: int) -> str:
    """Turn an address or interface name into `host:port`, with `port` as the default."""
    try:
        host, explicit_port = split_address(text)
    except ValueError:
        raise InvalidArgument(BAD_ADVERTISE_MESSAGE) from None
    return join_address(
        _resolve_host(interfaces, host, BAD_ADVERTISE_MESSAGE), explicit_port or port
    )


def _resolve_host(
    interfaces: Sequence[HostInterface],
    text: str,
    error_message: str,
    *,
    allow_unspecified: bool = False,
) -> str:
    """Resolve an interface name to its only address, or validate an IP address.

    Raises InvalidArgument, with `error_message` for an invalid address or a disallowed unspecified
    one.
    """
    for interface in interfaces:
        if interface.name == text:
            return _get_only_address(interface)
    try:
        address = ipaddress.ip_address(text)
    except ValueError:
        raise InvalidArgument(error_message) from None
    if address.is_unspecified and not allow_unspecified:
        raise InvalidArgument(error_message)
    return str(address)


def _list_usable(interface: HostInterface, version: int) -> list[str]:
    """Return the interface's addresses of one IP version, without the link-local ones."""
    parsed = {text: ipaddress.ip_address(text) for text in interface.addresses}
    return [
        text
        for text, address in parsed.items()
        if address.version == version and not address.is_link_local
    ]


def _get_only_address(interface: HostInterface) -> str:
    """Return the interface's address, IPv4 before IPv6. Raises InvalidArgument for none or two."""
    for version in (4, 6):
        usable_addresses = _list_usable(interface, version)
        if len(usable_addresses) > 1:
            raise InvalidArgument(
                f"interface {interface.name} has more than one IPv{version} address "
                f"({usable_addresses[0]} and {usable_addresses[1]})"
            )
        if usable_addresses:
            return usable_addresses[0]
    raise InvalidArgument(f"interface {interface.name} has no usable IPv4 or IPv6 address")


def get_system_address(interfaces: Sequence[HostInterface]) -> str:
    """Return the system's only address, IPv4 before IPv6, ignoring loopback and link-local.

    Raises InvalidArgument if there is none, or several of that IP version.
    """
    usable = [interface for interface in interfaces if not interface.loopback]
    for version in (4, 6):
        candidates = [
            (text, interface.name)
            for interface in usable
            for text in _list_usable(interface, version)
        ]
        if len(candidates) > 1:
            (first, first_name), (second, second_name) = candidates[:2]
            if first_name == second_name:
                raise InvalidArgument(
                    f"{AMBIGUOUS_MESSAGE} on interface {first_name} ({first} and {second})"
                )
            raise InvalidArgument(
                f"{AMBIGUOUS_MESSAGE} on different interfaces "
                f"({first} on {first_name} and {second} on {second_name})"
            )
        if candidates:
            return candidates[0][0]
    raise InvalidArgument(NO_IP_MESSAGE)


def find_source_address(address: str) -> str:
    """Return the local address from which packets to `host:port` leave. Raises OSError."""
    host, port = split_address(address)
    address_infos = socket.getaddrinfo(host, port or LISTEN_PORT, type=socket.SOCK_DGRAM)
    family, kind, protocol, _, target = address_infos[0]
    with socket.socket(family, kind, protocol) as probe:
        probe.connect(target)
        return str(probe.getsockname()[0])

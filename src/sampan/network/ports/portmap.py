"""Reserve host ports, and bind sockets so that other programs can't use them.

NAT rules divert the traffic before it reaches these sockets, but binding excludes other programs
and detects conflicts. The sockets don't listen, so if the rules are briefly missing, clients are
refused instead of left waiting.

A port may be published on several addresses (0.0.0.0 and [::]); IPv6 sockets are IPv6-only.

Ports chosen by us come from the kernel's ephemeral range, counting up, so that a port that was just
released isn't reused at once. Owned by the networking thread (sockets belong to its namespace).
"""

import errno
import os
import socket
import zlib
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, suppress
from itertools import chain
from pathlib import Path

from msgspec import Struct

from sampan.errors import Internal
from sampan.linux.sysctl import read_sysctl
from sampan.network.model import PortRequest
from sampan.network.ports.ruleset import ANY_ADDRESSES

_SOCKET_TYPES = {"tcp": socket.SOCK_STREAM, "udp": socket.SOCK_DGRAM}
_BACKLOG = 128
_FIRST_UNPRIVILEGED = 1024
_LISTEN = "0A"  # TCP_LISTEN
_BOUND = "07"  # an unconnected UDP socket shows TCP_CLOSE


def format_host_ip(host_ip: str) -> str:
    """Format an address for use in HOST:PORT, with IPv6 in brackets."""
    return f"[{host_ip}]" if ":" in host_ip else host_ip


class PortAllocated(Internal):
    """Another container has the port (status 500, as with dockerd)."""

    def __init__(self, proto: str, host_ip: str, port: int) -> None:
        super().__init__(
            f"Bind for {format_host_ip(host_ip)}:{port} failed: port is already allocated"
        )
        self.proto = proto
        self.host_ip = host_ip
        self.port = port

    def is_caused_by(self, proto: str, host_ip: str, port: int) -> bool:
        """Return whether a binding has this protocol and port on the same or a wildcard address."""
        addresses = {host_ip, self.host_ip}
        overlaps = len(addresses) == 1 or not addresses.isdisjoint({"", *ANY_ADDRESSES})
        return overlaps and (proto, port) == (self.proto, self.port)


class PortBindFailed(Internal):
    """Another program uses the port, or the address doesn't belong to this host."""

    def __init__(
        self, proto: str, host_ip: str, port: int, reason: str, *, owner: str = ""
    ) -> None:
        hint = f"{owner} is listening on it" if owner else ""
        if reason == "permission denied" and port < _FIRST_UNPRIVILEGED:
            setting = f"net.ipv4.ip_unprivileged_port_start={port}"
            hint = f"choose port {_FIRST_UNPRIVILEGED} or higher, or as root: sysctl {setting}"
        super().__init__(
            f"failed to bind host port {format_host_ip(host_ip)}:{port}/{proto}: {reason}",
            hint=hint,
        )
        self.host_ip = host_ip
        self.reason = reason


class HostPortsExhausted(Internal):
    def __init__(self) -> None:
        super().__init__("all ports are allocated")


class Reservation(Struct, frozen=True):
    """A reserved host port. `bound_socket` is None for SCTP, if rootless, or for a lost port."""

    proto: str
    host_ip: str
    port: int
    bound_socket: socket.socket | None
    relayed: bool = False

    @property
    def is_udp(self) -> bool:
        return self.proto == "udp"


class PortReservations:
    def __init__(self, engine_tag: str = "") -> None:
        """Start allocating at an offset in the ephemeral range derived from `engine_tag`.

        While another engine's daemon is down, no socket reserves the ports that its rules use.
        """
        self._offset = zlib.crc32(engine_tag.encode())  # 0 without a tag
        self._reserved: dict[tuple[str, int], list[str]] = {}  # (proto, port) -> host addresses
        self._next = 0

    def reserve(self, request: PortRequest, host_ips: Sequence[str]) -> list[Reservation]:
        """Reserve the requested port, the first free port of a range, or an ephemeral port.

        The port is the same on all addresses. Raises PortAllocated or PortBindFailed for a specific
        port, and HostPortsExhausted otherwise.
        """
        if request.host_port and not request.host_port_end:
            return self._reserve_exact(request.proto, host_ips, request.host_port)
        for port in self._list_candidates(request):
            with suppress(PortAllocated, PortBindFailed):
                return self._reserve_all(request.proto, host_ips, port)
        raise HostPortsExhausted

    def _list_candidates(self, request: PortRequest) -> Iterator[int]:
        """Yield the host ports to try: the requested range, or else the ephemeral ports.

        Ephemeral ports continue after the last one yielded, wrap around, and skip
        `ip_local_reserved_ports`.
        """
        if request.host_port:
            yield from range(request.host_port, request.host_port_end + 1)
            return
        first, last = map(int, read_sysctl("net/ipv4/ip_local_port_range").split())
        spans = read_sysctl("net/ipv4/ip_local_reserved_ports").replace(",", " ").split()
        reserved = [range(int(span.split("-")[0]), int(span.split("-")[-1]) + 1) for span in spans]
        start = self._next or first + self._offset % (last + 1 - first)
        if not first <= start <= last:
            start = first
        for port in chain(range(start, last + 1), range(first, start)):
            self._next = port + 1
            if not any(port in span for span in reserved):
                yield port

    def _reserve_exact(self, proto: str, host_ips: Sequence[str], port: int) -> list[Reservation]:
        """Reserve the port on all addresses; if it is taken, name its listener in the error."""
        try:
            return self._reserve_all(proto, host_ips, port)
        except PortBindFailed as failure:
            owner = find_listener(proto, port)
            raise PortBindFailed(
                proto, failure.host_ip, port, failure.reason, owner=owner
            ) from failure

    def _reserve_all(self, proto: str, host_ips: Sequence[str], port: int) -> list[Reservation]:
        """Reserve the port on all of the host addresses, or on none."""
        reservations: list[Reservation] = []
        with ExitStack() as undo:
            for host_ip in host_ips:
                reservations.append(self._reserve_one(proto, host_ip, port))
                undo.callback(self.release, reservations[-1])
            undo.pop_all()
        return reservations

    def _reserve_one(self, proto: str, host_ip: str, port: int) -> Reservation:
        """Reserve the port on one host address by binding a socket.

        Raises PortAllocated if one of our reservations overlaps it, and PortBindFailed if binding
        fails.
        """
        is_ipv6 = ":" in host_ip
        others = [
            other for other in self._reserved.get((proto, port), ()) if (":" in other) == is_ipv6
        ]
        if others and (host_ip in others or ANY_ADDRESSES & {host_ip, *others}):
            raise PortAllocated(proto, host_ip, port)
        try:
            sock = self._bind(proto, host_ip, port)
        except OSError as error:
            reason = (error.strerror or str(error)).lower()
            raise PortBindFailed(proto, host_ip, port, reason) from error
        self._reserved.setdefault((proto, port), []).append(host_ip)
        return Reservation(proto, host_ip, port, sock)

    def _bind(self, proto: str, host_ip: str, port: int) -> socket.socket | None:
        """Bind the port and return the socket; None except for TCP and UDP. Raises OSError."""
        return bind_port(proto, host_ip, port) if proto in _SOCKET_TYPES else None

    def set_target(self, reservation: Reservation, address: str, port: int) -> None:
        """Set the port's forwarding target. Does nothing except in a rootless engine."""

    def release(self, reservation: Reservation) -> None:
        """Close the reservation's socket, if any, and free its port on that address."""
        if reservation.bound_socket:
            reservation.bound_socket.close()
        key = (reservation.proto, reservation.port)
        addresses = self._reserved.get(key, [])
        with suppress(ValueError):
            addresses.remove(reservation.host_ip)
        if not addresses:
            self._reserved.pop(key, None)


def bind_port(proto: str, host_ip: str, port: int) -> socket.socket:
    """Return a socket bound to the port. Raises OSError.

    The socket listens only if TIME_WAIT connections made SO_REUSEADDR necessary.
    """
    kind = _SOCKET_TYPES[proto]
    is_ipv6 = ":" in host_ip
    family = socket.AF_INET6 if is_ipv6 else socket.AF_INET
    sock = socket.socket(family, kind | socket.SOCK_CLOEXEC)
    try:
        if is_ipv6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 1)
        if kind == socket.SOCK_DGRAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)  # nobody reads it
        try:
            sock.bind((host_ip, port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE or kind != socket.SOCK_STREAM:
                raise
            # SO_REUSEADDR allows binding despite TIME_WAIT connections, but then only listening
            # excludes other programs
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind((host_ip, port))
            sock.listen(0)
    except BaseException:
        sock.close()
        raise
    return sock


def start_listening(sock: socket.socket) -> None:
    """Let TCP clients connect to a bound port; for UDP there is nothing to do."""
    if sock.type == socket.SOCK_STREAM:
        # connections that linger must not keep the next daemon from the port
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.listen(_BACKLOG)


def find_listener(proto: str, port: int) -> str:
    """Return the program that holds a port as "name (pid 123)", or "" if it isn't found."""
    inodes = _find_inodes(proto, port)
    if not inodes:
        return ""
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal() and _has_socket(entry, inodes):
            with suppress(OSError):
                return f"{(entry / 'comm').read_text().strip()} (pid {entry.name})"
    return ""


def _find_inodes(proto: str, port: int) -> set[str]:
    """Return the inodes of the sockets that listen on the port, or are bound to it."""
    state = _LISTEN if proto == "tcp" else _BOUND
    inodes = set()
    for table in (f"/proc/net/{proto}", f"/proc/net/{proto}6"):
        with suppress(OSError):
            for line in Path(table).read_text().splitlines()[1:]:
                fields = line.split()
                if fields[3] == state and int(fields[1].rpartition(":")[2], 16) == port:
                    inodes.add(fields[9])
    return inodes


def _has_socket(process: Path, inodes: set[str]) -> bool:
    """Return whether the process at this /proc directory has one of the socket inodes open."""
    try:
        descriptors = os.listdir(process / "fd")  # noqa: PTH208 - names are enough
    except OSError:
        return False
    for descriptor in descriptors:
        with suppress(OSError):
            target = os.readlink(process / "fd" / descriptor)  # noqa: PTH115 - a magic link
            if target.startswith("socket:[") and target[8:-1] in inodes:
                return True
    return False

"""List the listening TCP sockets of a process's network namespace.

sock_diag visits only the listeners, while /proc/PID/net/tcp walks through the hash buckets of all
the host's connections. /proc remains for a rootless engine, which can't enter the namespace, and
for a kernel without the tcp_diag module, which reports an empty list.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from msgspec import Struct

from sampan.linux.namespaces import enter_netns_at
from sampan.linux.net.tcpdiag import TcpListener, list_listeners

_LISTEN = "0A"  # the TCP state


class ListeningSocket(Struct, frozen=True):
    port: int
    inode: int
    is_loopback: bool


def list_tcp_listeners(pid: int) -> list[ListeningSocket]:
    """Return the IPv4 and IPv6 listeners; an empty list if the process exited. Blocks."""
    with suppress(OSError), enter_netns_at(Path(f"/proc/{pid}/ns/net")):
        if listeners := list_listeners():
            return list(map(_summarize, listeners))
    return _read_from_proc(pid)


def list_listening_ports(pid: int) -> frozenset[int]:
    """Return the TCP ports on which others can reach a process's network namespace. Blocks."""
    listeners = list_tcp_listeners(pid)
    return frozenset(listener.port for listener in listeners if not listener.is_loopback)


def _summarize(listener: TcpListener) -> ListeningSocket:
    """Convert a listener; an IPv4-mapped loopback address counts as loopback."""
    address = getattr(listener.address, "ipv4_mapped", None) or listener.address
    return ListeningSocket(listener.port, listener.inode, address.is_loopback)


def _read_from_proc(pid: int) -> list[ListeningSocket]:
    """Return the IPv4 and IPv6 listeners in /proc/PID/net, skipping unreadable tables."""
    directory = Path(f"/proc/{pid}/net")
    sockets: list[ListeningSocket] = []
    for version in ("", "6"):
        with suppress(OSError):  # the process exited, or the kernel has no IPv6
            # Even for an empty table the kernel walks through the whole host's hash buckets.
            counts = (directory / f"sockstat{version}").read_text()
            if f"TCP{version}: inuse 0" not in counts:
                sockets += _read_table(directory / f"tcp{version}")
    return sockets


def _read_table(path: Path) -> Iterator[ListeningSocket]:
    """Yield the listeners of a /proc/net/tcp file, stopping at the first other socket."""
    with path.open() as lines:
        lines.readline()  # the headings
        for columns in map(str.split, lines):
            if columns[3] != _LISTEN:  # only connections follow
                return
            address, _, port = columns[1].partition(":")
            yield ListeningSocket(int(port, 16), int(columns[9]), _is_loopback(address))


def _is_loopback(text: str) -> bool:
    """Return whether an address of /proc/net/tcp, in little-endian words, is a loopback one."""
    prefix = text[:-8].lstrip("0")
    last = text[-8:]
    is_ipv4 = len(text) == 8 or prefix == "FFFF0000"
    return last.endswith("7F") if is_ipv4 else (prefix, last) == ("", "01000000")

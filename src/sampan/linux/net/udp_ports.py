"""List the UDP ports on which a process's network namespace receives datagrams."""

from contextlib import suppress
from pathlib import Path

_UNCONNECTED = "07"  # the state of a server's socket
_WILDCARD_ADDRESSES = frozenset({"0" * 8, "0" * 32})


def list_udp_ports(pid: int) -> frozenset[int]:
    """Return the ports of the unconnected sockets that are bound to all addresses. Blocks."""
    ports = set()
    for table in ("udp", "udp6"):
        with suppress(OSError):  # the process exited, or the kernel has no IPv6
            for line in Path(f"/proc/{pid}/net/{table}").read_text().splitlines()[1:]:
                columns = line.split()
                address, _, port = columns[1].partition(":")
                if columns[3] == _UNCONNECTED and address in _WILDCARD_ADDRESSES:
                    ports.add(int(port, 16))
    return frozenset(ports)

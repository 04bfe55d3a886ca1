"""The sockets of a sandbox's name server.

Functions of the networking thread. The sockets have high ports, so that a container can bind port
53 itself; `dns_rules` lead there. A container may have rewritten those rules, so after a restart of
the daemon the sockets have the ports that they had before.
"""

import errno
import socket
from pathlib import Path

from sampan.linux import namespaces
from sampan.network.names import dns_rules
from sampan.network.names.dns_rules import Ports
from sampan.network.names.files import EMBEDDED_DNS


def open_name_server(
    path: Path, *, visible: bool = False, restored: bool = False
) -> tuple[socket.socket, socket.socket]:
    """Return a UDP and a TCP socket that get the sandbox's packets to 127.0.0.11:53, and write the
    rules for that.

    `visible`: iptables-save is to show it. `restored`: an earlier daemon may have done all this.
    """
    opened: list[socket.socket] = []
    try:
        with namespaces.entered_path(path):
            before = dns_rules.find_ports() if restored else None
            opened += _bind(before)
            udp, tcp = (channel.getsockname()[1] for channel in opened)
            if (udp, tcp) != before:
                dns_rules.lead_to((udp, tcp))
            if visible and before is None:
                dns_rules.show((udp, tcp))
    except BaseException:
        for channel in opened:
            channel.close()
        raise
    return opened[0], opened[1]


def _bind(before: Ports | None) -> list[socket.socket]:
    """Bind a UDP and a TCP socket at 127.0.0.11, to the ports `before` if these are still free."""
    opened: list[socket.socket] = []
    try:
        for number, kind in enumerate((socket.SOCK_DGRAM, socket.SOCK_STREAM)):
            flags = kind | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
            opened.append(socket.socket(socket.AF_INET, flags))
            if kind == socket.SOCK_STREAM:
                opened[-1].setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            opened[-1].bind((EMBEDDED_DNS, before[number] if before else 0))
    except OSError as error:
        for channel in opened:
            channel.close()
        if before is None or error.errno != errno.EADDRINUSE:
            raise
        return _bind(None)
    return opened

"""Let new connections wait in the kernel, while another program replaces its listener.

Listeners of one user that share an address (SO_REUSEPORT) form a group. A socket of ours joins it
as the second member, takes all new connections, and accepts none. When it closes, even because its
process was killed, the kernel moves them to the members that are left (Linux 5.14).

socket(7); `tcp_migrate_req` in the kernel's Documentation/networking/ip-sysctl.rst.
"""

import ctypes
import os
import socket
import struct
from contextlib import ExitStack, suppress

from sampan.linux.net.tcpdiag import TcpListener
from sampan.linux.sysctl import ensure_sysctl

_MIGRATION_SYSCTL = "net/ipv4/tcp_migrate_req"
_ATTACH_REUSEPORT_CBPF = 51
# BPF_RET | BPF_K: choose the second member. In a group of one, the kernel ignores that.
_CHOOSE_SECOND = struct.pack("=HBBI", 0x06, 0, 0, 1)


def ensure_migration() -> bool:
    """Enable the `tcp_migrate_req` sysctl if possible; return whether it is enabled."""
    with suppress(PermissionError):  # a rootless engine
        return ensure_sysctl(_MIGRATION_SYSCTL, "1")
    return False


def open_holding_socket(listener: TcpListener) -> socket.socket:
    """Return a socket that joins the listener's group and queues its new connections.

    The socket has the listener's owner, address and IPv6 mode. Raises OSError.
    """
    family = socket.AF_INET if listener.address.version == 4 else socket.AF_INET6
    with ExitStack() as cleanup:
        holder = cleanup.enter_context(socket.socket(family))
        os.fchown(holder.fileno(), listener.uid, -1)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        if family == socket.AF_INET6:
            holder.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, listener.is_v6_only)
        holder.bind((str(listener.address), listener.port))
        holder.listen(socket.SOMAXCONN)
        code = ctypes.create_string_buffer(_CHOOSE_SECOND)
        program = struct.pack("HP", 1, ctypes.addressof(code))  # struct sock_fprog
        holder.setsockopt(socket.SOL_SOCKET, _ATTACH_REUSEPORT_CBPF, program)
        cleanup.pop_all()
    return holder

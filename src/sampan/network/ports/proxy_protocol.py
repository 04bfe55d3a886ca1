"""Render the header by which a relay names its client to the program behind it. Pure.

The PROXY protocol of haproxy.org (proxy-protocol.txt): version 1 is a line of text, version 2 a
binary header. Both are sent once, before anything of the client's.
"""

import socket
import struct
from ipaddress import ip_address

_SIGNATURE = b"\r\n\r\n\0\r\nQUIT\n"
_VERSION_AND_COMMAND = 0x21  # 2, PROXY
_STREAM = {4: 0x11, 6: 0x21}  # TCP over IPv4, IPv6


def render_header(version: int, client: socket.socket) -> bytes:
    """Return the PROXY protocol's header, of version 1 or 2, for an accepted connection."""
    (source, source_port), (target, target_port) = (
        client.getpeername()[:2],
        client.getsockname()[:2],
    )
    one, other = (ip_address(text.partition("%")[0]) for text in (source, target))
    if version == 1:
        kind = f"TCP{one.version}"
        return f"PROXY {kind} {one} {other} {source_port} {target_port}\r\n".encode()
    body = one.packed + other.packed + struct.pack(">HH", source_port, target_port)
    head = struct.pack(">BBH", _VERSION_AND_COMMAND, _STREAM[one.version], len(body))
    return _SIGNATURE + head + body

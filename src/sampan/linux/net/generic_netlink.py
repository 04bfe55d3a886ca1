"""Generic netlink, whose message families have names instead of fixed numbers."""

import struct

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import Request, attr, attributes

NETLINK_GENERIC = 16
GENERIC_HEADER = struct.Struct("=BBH")  # command, version, reserved
_CONTROL = 16
_GET_FAMILY = 3
_FAMILY_ID = 1
_FAMILY_NAME = 2


def resolve_family(netlink: Netlink, name: str) -> int:
    """Return a family's message type. Raises NetlinkError if the kernel doesn't have it."""
    body = GENERIC_HEADER.pack(_GET_FAMILY, 1, 0) + attr(_FAMILY_NAME, name.encode() + b"\0")
    family = dict(attributes(netlink.query(Request(_CONTROL, 0, body))[0], GENERIC_HEADER.size))
    return int(struct.unpack("=H", family[_FAMILY_ID])[0])

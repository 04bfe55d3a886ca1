"""Build and parse rtnetlink link messages. Pure.

Constants are from <linux/rtnetlink.h>, <linux/if_link.h> and <linux/if_addr.h>. A `Request` is
sent by `netlink.Netlink.execute`.
"""

import os
import socket
import struct
from collections.abc import Iterable, Iterator

from msgspec import Struct

_NEWLINK = 16
_DELLINK = 17
_GETLINK = 18
_SETLINK = 19
# NLM_F_*
REQUEST = 1
ACK = 4
DUMP = 0x300
REPLACE = 0x100
EXCL = 0x200
CREATE = 0x400
DUMP_INTERRUPTED = 0x10  # NLM_F_DUMP_INTR: the table changed meanwhile, entries may be missing
# NLMSG_*
ERROR = 2
DONE = 3

_IFLA_ADDRESS = 1
_IFLA_IFNAME = 3
_IFLA_MTU = 4
_IFLA_LINK = 5
_IFLA_MASTER = 10
_IFLA_LINKINFO = 18
_IFLA_AF_SPEC = 26
_IFLA_GROUP = 27
_IFLA_NET_NS_FD = 28
_INET_CONF = 1
ARP_NOTIFY = 22  # IPV4_DEVCONF_ARP_NOTIFY
_INFO_KIND = 1
_INFO_DATA = 2
_INFO_SLAVE_KIND = 4
_INFO_SLAVE_DATA = 5
_VETH_INFO_PEER = 1
_MACVLAN_MODE = 1
_VLAN_ID = 1
_IPVLAN_MODE = 1
_IPVLAN_FLAGS = 2
# IFLA_BRPORT_MODE is hairpin
_BRPORT_MODE = 4
_BRPORT_ISOLATED = 33
_BR_MCAST_SNOOPING = 23
_IFF_UP = 1
_NLA_NESTED = 0x8000

HEADER = struct.Struct("=IHHII")
_IFINFO = struct.Struct("=BxHiII")


class NetlinkError(OSError):
    """The kernel refused a request; `errno` says why."""


class NetlinkLink(Struct, frozen=True):
    index: int
    name: str
    kind: str  # "bridge", "veth", ... or "" for hardware
    up: bool
    master: int  # index of the bridge, or 0
    mac: str
    mtu: int
    link_index: int = 0  # index of the parent link or veth peer


class Veth(Struct, frozen=True):
    """A veth pair: `name` in the bridge `master`; `peer` in the namespace `peer_netns`."""

    name: str
    master: int
    peer: str
    peer_netns: int
    peer_mac: str
    mtu: int = 0  # 0: the kernel's default


MACVLAN_MODES = {"private": 1, "vepa": 2, "bridge": 4, "passthru": 8}
IPVLAN_MODES = {"l2": 0, "l3": 1, "l3s": 2}
IPVLAN_FLAGS = {"bridge": 0, "private": 1, "vepa": 2}


class ChildLink(Struct, frozen=True):
    """A macvlan or ipvlan interface in the namespace `netns`, on the link of the index `parent`."""

    name: str
    parent: int
    netns: int
    mtu: int = 0


class Request(Struct, frozen=True):
    """One message: type, flags and what follows the header."""

    kind: int
    flags: int
    body: bytes

    def pack(self, sequence: int) -> bytes:
        """Return the message with its header, adding the `REQUEST` flag."""
        length = HEADER.size + len(self.body)
        return HEADER.pack(length, self.kind, self.flags | REQUEST, sequence, 0) + self.body


def attr(kind: int, data: bytes) -> bytes:
    """Pack one netlink attribute, padded to four bytes."""
    return struct.pack("=HH", len(data) + 4, kind) + data + b"\0" * (-len(data) % 4)


def nest(kind: int, *parts: bytes) -> bytes:
    """Pack an attribute that holds other attributes."""
    return attr(kind | _NLA_NESTED, b"".join(parts))


def pack_text(kind: int, value: str) -> bytes:
    """Pack a string as the NUL-terminated netlink attribute `kind`."""
    return attr(kind, value.encode() + b"\0")


def u32(kind: int, value: int) -> bytes:
    """Pack an attribute with a 32-bit number in the host's byte order."""
    return attr(kind, struct.pack("=I", value))


def pack_mac(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))


def attributes(data: bytes, offset: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yield type and value of a message's attributes from `offset` on, without the nested flag."""
    while offset + 4 <= len(data):
        length, kind = struct.unpack_from("=HH", data, offset)
        if length < 4:
            return
        yield kind & 0x3FFF, data[offset + 4 : offset + length]
        offset += (length + 3) & ~3


def split_messages(data: bytes) -> Iterator[tuple[int, int, int, bytes]]:
    """Yield type, flags, sequence number and body of each message in a datagram."""
    offset = 0
    while offset + HEADER.size <= len(data):
        length, kind, flags, sequence, _ = HEADER.unpack_from(data, offset)
        yield kind, flags, sequence, data[offset + HEADER.size : offset + length]
        offset += (length + 3) & ~3


def _pack_link(name: str = "", *, index: int = 0, up: bool = False, mtu: int = 0) -> bytes:
    """Return the beginning of a message about a link, which is named or has an index."""
    body = _IFINFO.pack(socket.AF_UNSPEC, 0, index, _IFF_UP * up, _IFF_UP * up)
    body += pack_text(_IFLA_IFNAME, name) if name else b""
    return body + (u32(_IFLA_MTU, mtu) if mtu else b"")


def _create_link(kind: str, body: bytes, *settings: bytes) -> Request:
    """Return the request that creates a link of this kind; it fails if the link exists."""
    info = pack_text(_INFO_KIND, kind) + (nest(_INFO_DATA, *settings) if settings else b"")
    return Request(_NEWLINK, ACK | CREATE | EXCL, body + nest(_IFLA_LINKINFO, info))


def set_up(index: int, *, up: bool = True) -> Request:
    """Build the request that brings the interface `index` up, or down."""
    body = _IFINFO.pack(socket.AF_UNSPEC, 0, index, _IFF_UP if up else 0, _IFF_UP)
    return Request(_SETLINK, ACK, body)


def set_ipv4_setting(index: int, setting_id: int, value: int) -> Request:
    """Return the request that sets a value of net/ipv4/conf/<interface>.

    This is faster than /proc/sys on a host with many namespaces.
    """
    conf = nest(socket.AF_INET, nest(_INET_CONF, u32(setting_id, value)))
    body = _pack_link(index=index) + nest(_IFLA_AF_SPEC, conf)
    return Request(_SETLINK, ACK, body)


def set_master(index: int, master: int) -> Request:
    """Build the request that makes the interface `index` a port of the bridge `master`."""
    return Request(_SETLINK, ACK, _pack_link(index=index) + u32(_IFLA_MASTER, master))


def set_bridge_port(name: str, *, hairpin: bool, isolated: bool = False) -> Request:
    """Return the request that sets a port's options; an isolated one reaches only the bridge."""
    options = attr(_BRPORT_MODE, bytes([hairpin]))
    if isolated:
        options += attr(_BRPORT_ISOLATED, b"\1")
    info = pack_text(_INFO_SLAVE_KIND, "bridge") + nest(_INFO_SLAVE_DATA, options)
    return Request(_NEWLINK, ACK, _pack_link(name) + nest(_IFLA_LINKINFO, info))


def create_bridge(name: str, *, mac: str = "", mtu: int = 0, snooping: bool = True) -> Request:
    """Return the request for a bridge that is up. With `mac`, its address doesn't follow its ports.

    With `snooping` the bridge tracks the members of multicast groups (IGMP snooping).
    """
    body = _pack_link(name, up=True, mtu=mtu) + (attr(_IFLA_ADDRESS, pack_mac(mac)) if mac else b"")
    return _create_link("bridge", body, *(() if snooping else [attr(_BR_MCAST_SNOOPING, b"\0")]))


def create_simple_link(kind: str, name: str, *, netns: int | None = None, mtu: int = 0) -> Request:
    """Return the request for a link of a kind that has no settings. The link is down."""
    netns_attr = b"" if netns is None else u32(_IFLA_NET_NS_FD, netns)
    return _create_link(kind, _pack_link(name, mtu=mtu) + netns_attr)


def create_veth(veth: Veth) -> Request:
    """Return the request for a veth pair: the host end up and in its bridge, the peer down."""
    peer = _pack_link(veth.peer, mtu=veth.mtu) + attr(_IFLA_ADDRESS, pack_mac(veth.peer_mac))
    peer += u32(_IFLA_NET_NS_FD, veth.peer_netns)
    body = _pack_link(veth.name, up=True, mtu=veth.mtu) + u32(_IFLA_MASTER, veth.master)
    return _create_link("veth", body, attr(_VETH_INFO_PEER, peer))


def create_veth_pair(name: str, peer: str) -> list[Request]:
    """Return the requests for a veth pair with both ends up, and in this namespace."""
    return [
        _create_link("veth", _pack_link(name), attr(_VETH_INFO_PEER, _pack_link(peer))),
        *(Request(_SETLINK, ACK, _pack_link(end, up=True)) for end in (name, peer)),
    ]


def _pack_child(link: ChildLink) -> bytes:
    """Pack the link's name, MTU, parent interface and target namespace for netlink."""
    attrs = u32(_IFLA_LINK, link.parent) + u32(_IFLA_NET_NS_FD, link.netns)
    return _pack_link(link.name, mtu=link.mtu) + attrs


def create_macvlan(link: ChildLink, mac: str, mode: str = "bridge") -> Request:
    """Return the request for a macvlan interface in its namespace. The link is down."""
    body = _pack_child(link) + attr(_IFLA_ADDRESS, pack_mac(mac))
    return _create_link("macvlan", body, u32(_MACVLAN_MODE, MACVLAN_MODES[mode]))


def create_ipvlan(link: ChildLink, mode: str = "l2", flag: str = "bridge") -> Request:
    """Return the request for an ipvlan interface in its namespace. The link is down."""
    modes = attr(_IPVLAN_MODE, struct.pack("=H", IPVLAN_MODES[mode]))
    flags = attr(_IPVLAN_FLAGS, struct.pack("=H", IPVLAN_FLAGS[flag]))
    return _create_link("ipvlan", _pack_child(link), modes, flags)


def create_vlan(name: str, parent: int, vlan_id: int) -> Request:
    """Return the request for the interface of VLAN `vlan_id` on `parent`. The link is up."""
    body = _pack_link(name, up=True) + u32(_IFLA_LINK, parent)
    return _create_link("vlan", body, attr(_VLAN_ID, struct.pack("=H", vlan_id)))


def create_vxlan_link(name: str, mtu: int, bridge: int, netns: int | None, *data: bytes) -> Request:
    """Return the request for a VXLAN device with the settings `data`, up and in its bridge."""
    body = _pack_link(name, up=True, mtu=mtu) + u32(_IFLA_MASTER, bridge)
    return _create_link(
        "vxlan", body + (b"" if netns is None else u32(_IFLA_NET_NS_FD, netns)), *data
    )


def delete_link(index: int) -> Request:
    """Return the request that deletes a link, which takes the kernel tens of milliseconds."""
    return Request(_DELLINK, ACK, _pack_link(index=index))


def delete_links(indexes: Iterable[int], group: int) -> list[Request]:
    """Return the requests that delete links in one batch, so that the kernel waits only once.

    `group` must be an unused interface group: all of its links are deleted.
    """
    group_attr = u32(_IFLA_GROUP, group)
    set_group = [Request(_SETLINK, ACK, _pack_link(index=index) + group_attr) for index in indexes]
    return [*set_group, Request(_DELLINK, ACK, _pack_link() + group_attr)]


def get_links(master: int = 0) -> Request:
    """Return the request that dumps all links, or the ports of the bridge `master`."""
    return Request(_GETLINK, DUMP, _pack_link() + (u32(_IFLA_MASTER, master) if master else b""))


def get_link(name: str = "", *, index: int = 0) -> Request:
    """Return the request for the link with this name or index."""
    return Request(_GETLINK, 0, _pack_link(name, index=index))


def parse_failure(body: bytes) -> NetlinkError | None:
    """Return the error in an acknowledgement that doesn't echo its request; None for success."""
    code = -struct.unpack_from("=i", body)[0]
    if code == 0:
        return None
    message = dict(attributes(body, 4 + HEADER.size)).get(1, b"").rstrip(b"\0")  # NLMSGERR_ATTR_MSG
    return NetlinkError(code, message.decode(errors="replace") or os.strerror(code))


def parse_link(body: bytes) -> NetlinkLink:
    """Parse a link message; attributes that it doesn't have become 0 or ""."""
    _, _, index, flags, _ = _IFINFO.unpack_from(body)
    values = dict(attributes(body, _IFINFO.size))
    info = dict(attributes(values.get(_IFLA_LINKINFO, b"")))
    return NetlinkLink(
        index=index,
        name=values[_IFLA_IFNAME].rstrip(b"\0").decode(),
        kind=info.get(_INFO_KIND, b"").rstrip(b"\0").decode(),
        up=bool(flags & _IFF_UP),
        master=struct.unpack("=I", values.get(_IFLA_MASTER, b"\0" * 4))[0],
        mac=values.get(_IFLA_ADDRESS, b"").hex(":"),
        mtu=struct.unpack("=I", values.get(_IFLA_MTU, b"\0" * 4))[0],
        link_index=struct.unpack("=I", values.get(_IFLA_LINK, b"\0" * 4))[0],
    )

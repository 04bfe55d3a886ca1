"""Build and query rtnetlink messages for VXLAN devices and neighbours.

A VXLAN device that neither learns nor floods needs two permanent entries per remote address: a
neighbour entry with its MAC (family inet; the device answers ARP requests from these), and an FDB
entry with that MAC's VTEP (family bridge). Constants are from <linux/neighbour.h> and
<linux/if_link.h>.
"""

import socket
import struct
from collections.abc import Iterator
from ipaddress import ip_address

from msgspec import Struct

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import (
    ACK,
    CREATE,
    DUMP,
    REPLACE,
    Request,
    attr,
    attributes,
    create_vxlan_link,
    get_link,
    pack_mac,
    u32,
)

_NEWNEIGH = 28
_DELNEIGH = 29
_GETNEIGH = 30
_AF_BRIDGE = 7
_IFLA_LINKINFO = 18
_INFO_DATA = 2
_VXLAN_ID = 1
_VXLAN_LOCAL = 4
_VXLAN_LEARNING = 7
_VXLAN_PROXY = 11
_VXLAN_PORT = 15
_NDA_DST = 1
_NDA_LLADDR = 2
_NUD_PERMANENT = 0x80
_NTF_SELF = 0x02
_NTF_MASTER = 0x04
_IFINFO = struct.Struct("=BxHiII")
_NDMSG = struct.Struct("=BxHiHBB")


class Vxlan(Struct, frozen=True):
    """A VXLAN device; `local` is its tunnel endpoint (VTEP), `bridge` its bridge's index."""

    name: str
    vni: int
    local: str
    port: int
    bridge: int
    mtu: int


def create_vxlan(link: Vxlan, netns: int | None = None) -> Request:
    """Return the request for a VXLAN device without peers in the namespace `netns`.

    The device is up and in its bridge, proxies ARP, and doesn't learn. Its tunnels originate in the
    current namespace.
    """
    return create_vxlan_link(
        *(link.name, link.mtu, link.bridge, netns),
        u32(_VXLAN_ID, link.vni),
        attr(_VXLAN_LOCAL, ip_address(link.local).packed),
        attr(_VXLAN_LEARNING, b"\0"),
        attr(_VXLAN_PROXY, b"\1"),
        attr(_VXLAN_PORT, struct.pack(">H", link.port)),
    )


def _pack_entry(family: int, index: int, flags: int, destination: str, mac: str) -> bytes:
    """Pack a permanent neighbour or forwarding entry of the interface `index`."""
    body = _NDMSG.pack(family, 0, index, _NUD_PERMANENT, flags, 0)
    body += attr(_NDA_DST, ip_address(destination).packed)
    return body + (attr(_NDA_LLADDR, pack_mac(mac)) if mac else b"")


def _choose_family(address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in address else socket.AF_INET


def set_neighbour(index: int, address: str, mac: str) -> Request:
    """Return the request that adds or replaces a permanent neighbour entry."""
    body = _pack_entry(_choose_family(address), index, 0, address, mac)
    return Request(_NEWNEIGH, ACK | CREATE | REPLACE, body)


def delete_neighbour(index: int, address: str) -> Request:
    return Request(_DELNEIGH, ACK, _pack_entry(_choose_family(address), index, 0, address, ""))


def set_fdb_entry(index: int, mac: str, vtep: str) -> Request:
    """Return the request that sends frames for `mac` to the tunnel endpoint `vtep`."""
    body = _pack_entry(_AF_BRIDGE, index, _NTF_SELF, vtep, mac)
    return Request(_NEWNEIGH, ACK | CREATE | REPLACE, body)


def delete_fdb_entry(index: int, mac: str, vtep: str) -> Request:
    """Build the request that deletes the VXLAN forwarding entry from `mac` to `vtep`."""
    return Request(_DELNEIGH, ACK, _pack_entry(_AF_BRIDGE, index, _NTF_SELF, vtep, mac))


def delete_learned_mac(index: int, mac: str) -> Request:
    """Return the request that makes a bridge forget that `mac` is behind its port `index`."""
    body = _NDMSG.pack(_AF_BRIDGE, 0, index, 0, _NTF_MASTER, 0)
    return Request(_DELNEIGH, ACK, body + attr(_NDA_LLADDR, pack_mac(mac)))


def _dump(netlink: Netlink, family: int, index: int) -> Iterator[tuple[str, str]]:
    """Yield destination and MAC of one device's permanent entries."""
    header = _NDMSG.pack(family, 0, 0, 0, 0, 0)
    for body in netlink.query(Request(_GETNEIGH, DUMP, header)):
        _, _, ifindex, state, _, _ = _NDMSG.unpack_from(body)
        values = dict(attributes(body, _NDMSG.size))
        if ifindex == index and state & _NUD_PERMANENT and _NDA_DST in values:
            destination = values[_NDA_DST]
            mac = values.get(_NDA_LLADDR, b"")
            yield str(ip_address(destination)), mac.hex(":")


def list_neighbours(netlink: Netlink, index: int, *, with_ipv6: bool = False) -> dict[str, str]:
    """Return the MACs of a device's permanent neighbours by address; IPv6 ones are optional."""
    neighbours = dict(_dump(netlink, socket.AF_INET, index))
    return neighbours | dict(_dump(netlink, socket.AF_INET6, index)) if with_ipv6 else neighbours


def list_fdb_entries(netlink: Netlink, index: int) -> dict[str, str]:
    """Return a VXLAN device's remote tunnel endpoints (VTEPs) by MAC."""
    return {mac: vtep for vtep, mac in _dump(netlink, _AF_BRIDGE, index)}


def find_vxlan(netlink: Netlink, name: str) -> tuple[int, Vxlan] | None:
    """Return index and settings of the VXLAN device with this name; None if there is none."""
    link = netlink.find_link(name)
    if link is None or link.kind != "vxlan":
        return None
    values = dict(attributes(netlink.query(get_link(name))[0], _IFINFO.size))
    data = dict(attributes(dict(attributes(values[_IFLA_LINKINFO]))[_INFO_DATA]))
    local = data.get(_VXLAN_LOCAL, b"\0" * 4)
    vxlan = Vxlan(
        name=name,
        vni=struct.unpack("=I", data[_VXLAN_ID])[0],
        local=str(ip_address(local)),
        port=struct.unpack(">H", data[_VXLAN_PORT])[0],
        bridge=link.master,
        mtu=link.mtu,
    )
    return link.index, vxlan

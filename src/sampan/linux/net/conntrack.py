"""Delete UDP flows from connection tracking (conntrack).

A UDP flow keeps the NAT mapping of its first packet. When a port is published or withdrawn, its
flows are deleted; otherwise active clients would keep sending to nowhere, or to a removed
container.

Since Linux 6.12 the kernel can delete by filter, at a tenth of the cost of a dump. That takes one
request per port, so many ports still share one dump. Dumps are filtered too, because a busy host
has tens of thousands of flows.

Message layout: <linux/netfilter/nfnetlink_conntrack.h>; CTA_FILTER is documented only by the
kernel's net/netfilter/nf_conntrack_netlink.c.
"""

import errno
import socket
import struct
from collections.abc import Collection
from ipaddress import ip_address

from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import ACK, DUMP, NetlinkError, Request, attr, attributes, nest

_NETLINK_NETFILTER = 12
# NFNL_SUBSYS_CTNETLINK << 8 | IPCTNL_MSG_CT_*
_GET = 0x101
_DELETE = 0x102
_TUPLE_ORIG = 1
_FILTER = 25
_TUPLE_IP = 1
_TUPLE_PROTO = 2
_IPV4_DST = 2
_IPV6_DST = 4
_PROTO_NUM = 1
_PROTO_DST_PORT = 3
_FILTER_ORIG = 1
# CTA_FILTER_F_CTA_*
_BY_IP_DST = 1 << 1
_BY_PROTO = 1 << 3
_BY_DST_PORT = 1 << 5
_MAX_FILTERED_DELETES = 16  # this many deletions cost as much as one dump
_UDP = bytes([socket.IPPROTO_UDP])


def delete_udp_flows_to_ports(
    ports: Collection[int], family: socket.AddressFamily = socket.AF_INET
) -> None:
    """Delete the family's UDP flows whose original destination port is one of `ports`.

    Deletes by filter for up to 16 ports, otherwise or on older kernels from a dump. Does nothing
    without ports or conntrack. Raises NetlinkError.
    """
    if ports:
        packed_ports = {struct.pack(">H", port) for port in ports}
        with Netlink(_NETLINK_NETFILTER) as channel:
            if len(packed_ports) > _MAX_FILTERED_DELETES or not all(
                _delete(channel, family, _make_port_filter(packed_port))
                for packed_port in packed_ports
            ):
                dump_filter = (
                    _make_port_filter(*packed_ports)
                    if len(packed_ports) == 1
                    else _make_port_filter()
                )
                for flow in _dump(channel, family, dump_filter):
                    if _read_port(flow) in packed_ports:
                        _delete(channel, family, nest(_TUPLE_ORIG, flow))


def delete_udp_flows_to_address(address: str) -> None:
    """Delete the UDP flows whose original destination is `address`.

    Raises NetlinkError. IPv4 flows are deleted by filter where the kernel can, all others
    individually from a dump.
    """
    packed = ip_address(address).packed
    if len(packed) == 16:  # kernels invert the IPv6 address filter
        with Netlink(_NETLINK_NETFILTER) as channel:
            for flow in _dump(channel, socket.AF_INET6, _make_port_filter()):
                if dict(attributes(dict(attributes(flow))[_TUPLE_IP])).get(_IPV6_DST) == packed:
                    _delete(channel, socket.AF_INET6, nest(_TUPLE_ORIG, flow))
        return
    destination = nest(_TUPLE_IP, attr(_IPV4_DST, packed))
    selector = _make_filter(destination + nest(_TUPLE_PROTO, attr(_PROTO_NUM, _UDP)), _BY_IP_DST)
    with Netlink(_NETLINK_NETFILTER) as channel:
        if not _delete(channel, socket.AF_INET, selector):
            for flow in _dump(channel, socket.AF_INET, selector):
                _delete(channel, socket.AF_INET, nest(_TUPLE_ORIG, flow))


def _make_port_filter(packed_port: bytes = b"") -> bytes:
    """Return a filter for the UDP flows to one port, or for all UDP flows."""
    proto = attr(_PROTO_NUM, _UDP)
    if packed_port:
        proto += attr(_PROTO_DST_PORT, packed_port)
    return _make_filter(nest(_TUPLE_PROTO, proto), _BY_DST_PORT if packed_port else 0)


def _make_filter(flow: bytes, field_mask: int) -> bytes:
    """Pack a conntrack filter that matches `flow` by protocol and the fields in `field_mask`."""
    flags = attr(_FILTER_ORIG, struct.pack("=I", field_mask | _BY_PROTO))
    return nest(_TUPLE_ORIG, flow) + nest(_FILTER, flags)


def _read_port(flow: bytes) -> bytes:
    """Return the packed destination port of a conntrack tuple, or b""."""
    return dict(attributes(dict(attributes(flow)).get(_TUPLE_PROTO, b""))).get(_PROTO_DST_PORT, b"")


def _make_request(family: socket.AddressFamily, kind: int, flags: int, body: bytes) -> Request:
    head = struct.pack(">BBH", family, 1, 0)  # version 1: deletions affect only this family
    return Request(kind, flags, head + body)


def _dump(channel: Netlink, family: socket.AddressFamily, selector: bytes) -> list[bytes]:
    """Return the original-direction tuple of each matching flow; [] if the dump fails."""
    try:
        bodies = channel.query(_make_request(family, _GET, DUMP, selector))
    except NetlinkError:  # no conntrack in this kernel: nothing to delete
        return []
    return [value for body in bodies for name, value in attributes(body, 4) if name == _TUPLE_ORIG]


def _delete(channel: Netlink, family: socket.AddressFamily, selector: bytes) -> bool:
    """Delete one flow, or all that match a filter; return False if the kernel can't filter.

    A missing flow counts as deleted. Raises NetlinkError for other failures.
    """
    try:
        channel.execute(_make_request(family, _DELETE, ACK, selector))
    except NetlinkError as error:
        if error.errno in {errno.EINVAL, errno.EOPNOTSUPP}:
            return False
        if error.errno != errno.ENOENT:  # the flow already expired
            raise
    return True

"""A container's network namespace and the interfaces in it: kernel work only, no bookkeeping.

Functions of the networking thread. The namespace is a mount (`linux.namespaces`), so everything
done here outlives the daemon. Dropping it takes the interfaces along in the background; deleting a
link instead would keep the thread waiting for tens of milliseconds.
"""

import errno
import logging
import os
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv4Interface, IPv4Network, IPv6Interface, IPv6Network, ip_address
from pathlib import Path

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.dataclass import dataclass
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError, Request
from sampan.linux.sysctl import ensure_sysctl

log = logging.getLogger(__name__)

LOOPBACK_INDEX = 1


@dataclass(frozen=True, slots=True)
class BridgePort:
    """A pair of interfaces; the host's end `name` is a port of the bridge with index `bridge`."""

    name: str
    bridge: int
    isolated: bool = False


@dataclass(frozen=True, slots=True)
class MacvlanUplink:
    """A macvlan interface on the link with the index `parent`; nothing of it stays on the host."""

    parent: int
    mode: str = "bridge"


@dataclass(frozen=True, slots=True)
class IpvlanUplink:
    """An ipvlan interface, which shares its parent's MAC."""

    parent: int
    mode: str = "l2"
    flag: str = "bridge"


@dataclass(frozen=True, slots=True)
class InterfacePlan:
    """One interface to be: `name` in the sandbox, and what it hangs on outside."""

    name: str
    uplink: BridgePort | MacvlanUplink | IpvlanUplink
    mac: str
    addresses: Sequence[IPv4Interface | IPv6Interface]
    gateways: Sequence[str]  # default routes that go through it
    mtu: int = 0
    announced: bool = True  # neighbours are told of its addresses
    settings: Sequence[tuple[str, str]] = ()  # (path below /proc/sys, value)


@dataclass(frozen=True, slots=True)
class SandboxInterface:
    """An interface in a sandbox; `far_index` is its other end, in the host's namespace."""

    name: str
    mac: str
    address: str  # with prefix length
    far_index: int


def create_sandbox(
    path: Path, make: namespaces.MakeNetns | None = None, sysctls: Iterable[tuple[str, str]] = ()
) -> None:
    """Create a network namespace with loopback at `path`, with IPv6 off by default."""
    namespaces.create_netns(path, lambda: _prepare(sysctls), make)


def _prepare(sysctls: Iterable[tuple[str, str]]) -> None:
    """Bring up the loopback in this network namespace, and turn IPv6 off for new interfaces."""
    with Netlink() as netlink:
        netlink.execute(rtmessages.set_up(LOOPBACK_INDEX))
    ensure_sysctl("net/ipv6/conf/default/disable_ipv6", "1")
    for name, value in sysctls:
        with suppress(OSError):  # defaults, which containers can do without
            ensure_sysctl(name.replace(".", "/"), value)


def attach(netlink: Netlink, path: Path, attachment: InterfacePlan) -> None:
    """Make interface, addresses and routes; nothing is left if it fails."""
    netns = namespaces.open_netns(path)
    try:
        try:
            _create(netlink, attachment, netns)
            with namespaces.enter_netns(netns):
                _configure(attachment)
        except BaseException:
            if isinstance(attachment.uplink, BridgePort):
                detach(netlink, attachment.uplink.name)
            else:
                detach_inside(path, attachment.name)
            raise
    finally:
        os.close(netns)


def _create(netlink: Netlink, attachment: InterfacePlan, netns: int) -> None:
    """Create the planned veth, macvlan or ipvlan interface in the namespace `netns`."""
    try:
        netlink.execute(*_make_requests(attachment, netns))
    except NetlinkError as error:
        if isinstance(attachment.uplink, IpvlanUplink) and error.errno == errno.EOPNOTSUPP:
            raise Unsupported(
                "failed to create the ipvlan port: operation not supported",
                hint="the kernel module ipvlan is missing; macvlan puts containers on a LAN too",
            ) from error
        raise


def _make_requests(attachment: InterfacePlan, netns: int) -> list[Request]:
    """Build the netlink requests that create the planned interface in the namespace `netns`."""
    uplink = attachment.uplink
    if isinstance(uplink, MacvlanUplink):
        face = rtmessages.Macvlan(
            name=attachment.name,
            parent=uplink.parent,
            netns=netns,
            mac=attachment.mac,
            mode=uplink.mode,
            mtu=attachment.mtu,
        )
        return [rtmessages.create_macvlan(face)]
    if isinstance(uplink, IpvlanUplink):
        routed = rtmessages.Ipvlan(
            name=attachment.name,
            parent=uplink.parent,
            netns=netns,
            mode=uplink.mode,
            flag=uplink.flag,
            mtu=attachment.mtu,
        )
        return [rtmessages.create_ipvlan(routed)]
    veth = rtmessages.Veth(
        name=uplink.name,
        master=uplink.bridge,
        peer=attachment.name,
        peer_netns=netns,
        peer_mac=attachment.mac,
        mtu=attachment.mtu,
    )
    port = rtmessages.set_bridge_port(uplink.name, hairpin=True, isolated=uplink.isolated)
    return [rtmessages.create_veth(veth), port]


def _configure(attachment: InterfacePlan) -> None:
    """Give the interface in this namespace its sysctls, addresses and routes, and bring it up."""
    if any(entry.version == 6 for entry in attachment.addresses):
        settings = f"net/ipv6/conf/{attachment.name}"
        ensure_sysctl(f"{settings}/accept_ra", "0")  # a neighbour must not become the router
        ensure_sysctl(f"{settings}/ndisc_notify", "1")
        ensure_sysctl(f"{settings}/disable_ipv6", "0")
    if not attachment.announced:
        ensure_sysctl(f"net/ipv6/conf/{attachment.name}/ndisc_notify", "0")
    with Netlink() as inside:
        index = socket.if_nametoindex(attachment.name)
        # neighbours learn at once that an address has come (it may have been another's until now)
        inside.execute(
            rtmessages.set_ipv4_setting(index, rtmessages.ARP_NOTIFY, attachment.announced)
        )
        for setting, value in attachment.settings:
            _set(setting, value)
        inside.execute(
            *(rtroutes.add_address(index, entry) for entry in attachment.addresses),
            rtmessages.set_up(index),
            *(
                rtroutes.replace_default_route(ip_address(gateway), index)
                for gateway in attachment.gateways
            ),
        )


def _set(path: str, value: str) -> None:
    """Write a sysctl that the user chose. Raises InvalidArgument."""
    try:
        known = ensure_sysctl(path, value)
    except OSError as error:
        reason = os.strerror(error.errno or 0).lower()
        raise InvalidArgument(f"unable to write to '/proc/sys/{path}': {reason}") from error
    if not known:
        raise InvalidArgument(f"/proc/sys/{path} is not a sysctl file")


def detach(netlink: Netlink, host_name: str) -> None:
    """Delete the pair; waits until the kernel has. Gone already is fine."""
    link = netlink.find_link(host_name)
    if link is not None:
        with suppress(NetlinkError):
            netlink.execute(rtmessages.delete_link(link.index))


def detach_inside(path: Path, name: str) -> None:
    """Delete an interface that has no end on the host; gone already (or the sandbox) is fine."""
    with (
        suppress(FileNotFoundError, NetlinkError),
        namespaces.enter_netns_at(path),
        Netlink() as inside,
    ):
        link = inside.find_link(name)
        if link is not None:
            inside.execute(rtmessages.delete_link(link.index))


def find_interface(path: Path, subnet: IPv4Network | IPv6Network) -> SandboxInterface | None:
    """Return the sandbox's interface that has an address in `subnet`, if any."""
    with namespaces.enter_netns_at(path), Netlink() as inside:
        for index, entry in inside.addresses():
            if entry.ip in subnet:
                link = next(one for one in inside.links() if one.index == index)
                return SandboxInterface(link.name, link.mac, str(entry), link.far_index)
    return None


def set_default_routes(path: Path, routes: Iterable[tuple[str, str]]) -> None:
    """Replace the sandbox's default routes by these pairs of interface and gateway.

    A way that can't be taken is left out: the container may have put that interface down.
    """
    with namespaces.enter_netns_at(path), Netlink() as inside:
        for name, gateway in routes:
            try:
                inside.execute(rtroutes.delete_default_route(ip_address(gateway).version))
            except NetlinkError as error:
                if error.errno not in {errno.ESRCH, errno.EAFNOSUPPORT}:
                    raise
            try:
                index = inside.get_link(name).index
                inside.execute(rtroutes.replace_default_route(ip_address(gateway), index))
            except NetlinkError as error:
                log.warning(fields("endpoint.no_way_out", interface=name, reason=error))


def open_socket(path: Path, family: socket.AddressFamily, kind: socket.SocketKind) -> socket.socket:
    """Return a non-blocking socket in the sandbox's network namespace."""
    with namespaces.enter_netns_at(path):
        return socket.socket(family, kind | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK)

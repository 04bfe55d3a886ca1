"""A container's network namespace and the interfaces in it: kernel work only, no bookkeeping.

Runs on the networking thread. The namespace is a mount (`linux.namespaces`), so it outlives the
daemon. Removing it deletes its interfaces asynchronously; deleting a link directly would block the
thread for tens of milliseconds.
"""

import errno
import logging
import os
import socket
from collections.abc import Iterable, Sequence
from contextlib import suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError, Request
from sampan.linux.net.rtroutes import Net
from sampan.linux.sysctl import ensure_sysctl
from sampan.network.bridge.device import get_mtu
from sampan.network.model import (
    IPVLAN,
    OPTION_ADVERTISE,
    OPTION_ICC,
    OPTION_IPVLAN_FLAG,
    OPTION_IPVLAN_MODE,
    OPTION_MACVLAN_MODE,
    LocalNetwork,
    SandboxEndpoint,
)

log = logging.getLogger(__name__)

LOOPBACK_INDEX = 1


class InterfacePlan(Struct, frozen=True, kw_only=True):
    """An interface `name` in a sandbox, on the bridge or parent with the index `uplink`.

    On a bridge it is a veth whose host end is `host_name`. A macvlan or ipvlan interface has no
    host end.
    """

    name: str
    network: LocalNetwork
    uplink: int
    host_name: str
    mac: str
    addresses: Sequence[IPv4Interface | IPv6Interface]
    gateways: Sequence[str]  # default routes that go through it
    settings: Sequence[tuple[str, str]] = ()  # (path below /proc/sys, value)


class NewSandbox(Struct, frozen=True):
    """The options for a new network namespace; `dns` are the container's own servers.

    With `iptables_visible`, iptables-save in it shows Docker's DNS rules. `factory` creates the
    namespace if a user namespace other than the host's must own it.
    """

    dns: Sequence[str] = ()
    iptables_visible: bool = False
    factory: namespaces.NetnsFactory | None = None


def create_sandbox(
    path: Path,
    factory: namespaces.NetnsFactory | None = None,
    sysctls: Iterable[tuple[str, str]] = (),
) -> None:
    """Create a network namespace at `path`, with loopback up and IPv6 off by default.

    `sysctls` are applied best-effort. `factory` creates the namespace in a user namespace.
    """
    namespaces.create_netns(path, lambda: _init_namespace(sysctls), factory)


def _init_namespace(sysctls: Iterable[tuple[str, str]]) -> None:
    """Bring up loopback, disable IPv6 for new interfaces, and apply `sysctls` best-effort."""
    with Netlink() as netlink:
        netlink.execute(rtmessages.set_up(LOOPBACK_INDEX))
    ensure_sysctl("net/ipv6/conf/default/disable_ipv6", "1")
    for name, value in sysctls:
        with suppress(OSError):  # defaults, which containers can do without
            ensure_sysctl(name.replace(".", "/"), value)


def attach(netlink: Netlink, path: Path, attachment: InterfacePlan) -> None:
    """Create the interface with its addresses and routes; remove it if a step fails."""
    netns = namespaces.open_netns(path)
    try:
        _create_interface(netlink, attachment, netns)
        with namespaces.enter_netns(netns):
            _configure_interface(attachment)
    except BaseException:
        detach(netlink, path, attachment.name, attachment.host_name)
        raise
    finally:
        os.close(netns)


def _create_interface(netlink: Netlink, plan: InterfacePlan, netns: int) -> None:
    """Create the planned veth, macvlan or ipvlan interface in the namespace `netns`.

    A veth's host end joins the bridge, with its port options. Raises Unsupported if the ipvlan
    module is missing.
    """
    network = plan.network
    mtu = get_mtu(plan.network)
    if plan.host_name:
        veth = rtmessages.Veth(plan.host_name, plan.uplink, plan.name, netns, plan.mac, mtu)
        netlink.execute(rtmessages.create_veth(veth), make_port_request(network, plan.host_name))
        return
    child = rtmessages.ChildLink(plan.name, plan.uplink, netns, mtu)
    if network.driver != IPVLAN:
        mode = network.options.get(OPTION_MACVLAN_MODE) or "bridge"
        netlink.execute(rtmessages.create_macvlan(child, plan.mac, mode))
        return
    mode = network.options.get(OPTION_IPVLAN_MODE) or "l2"
    flag = network.options.get(OPTION_IPVLAN_FLAG) or "bridge"
    try:
        netlink.execute(rtmessages.create_ipvlan(child, mode, flag))
    except NetlinkError as error:
        if error.errno == errno.EOPNOTSUPP:
            raise Unsupported(
                "failed to create the ipvlan port: operation not supported",
                hint="the kernel module ipvlan is missing; macvlan puts containers on a LAN too",
            ) from error
        raise


def make_port_request(network: LocalNetwork, name: str) -> Request:
    """Return the request that enables a bridge port's hairpin mode; isolated if ICC is off."""
    isolated = not network.get_flag(OPTION_ICC, default=True)
    return rtmessages.set_bridge_port(name, hairpin=True, isolated=isolated)


def _configure_interface(attachment: InterfacePlan) -> None:
    """Give the interface in this namespace its sysctls, addresses and routes, and bring it up.

    An IPv6 address enables IPv6, without accepting router advertisements. The addresses are
    announced to neighbours unless the network disables that. Raises InvalidArgument if a user's
    sysctl can't be written.
    """
    if any(entry.version == 6 for entry in attachment.addresses):
        sysctl_dir = f"net/ipv6/conf/{attachment.name}"
        ensure_sysctl(f"{sysctl_dir}/accept_ra", "0")  # a neighbour must not become the router
        ensure_sysctl(f"{sysctl_dir}/ndisc_notify", "1")
        ensure_sysctl(f"{sysctl_dir}/disable_ipv6", "0")
    advertise = attachment.network.options.get(OPTION_ADVERTISE[0]) != "0"
    if not advertise:
        ensure_sysctl(f"net/ipv6/conf/{attachment.name}/ndisc_notify", "0")
    with Netlink() as inside:
        index = socket.if_nametoindex(attachment.name)
        # send a gratuitous ARP: another container may have had the address until now
        inside.execute(rtmessages.set_ipv4_setting(index, rtmessages.ARP_NOTIFY, advertise))
        for setting, value in attachment.settings:
            _write_user_sysctl(setting, value)
        inside.execute(
            *(rtroutes.add_address(index, entry) for entry in attachment.addresses),
            rtmessages.set_up(index),
            *(
                rtroutes.replace_default_route(ip_address(gateway), index)
                for gateway in attachment.gateways
            ),
        )


def _write_user_sysctl(path: str, value: str) -> None:
    """Write a sysctl that the user chose. Raises InvalidArgument."""
    try:
        exists = ensure_sysctl(path, value)
    except OSError as error:
        reason = os.strerror(error.errno or 0).lower()
        raise InvalidArgument(f"unable to write to '/proc/sys/{path}': {reason}") from error
    if not exists:
        raise InvalidArgument(f"/proc/sys/{path} is not a sysctl file")


def detach(netlink: Netlink, path: Path, name: str, host_name: str) -> None:
    """Delete a sandbox's interface, by its host end if it has one. Netlink errors are ignored."""
    with suppress(FileNotFoundError, NetlinkError):
        if host_name:
            netlink.delete_link(host_name)
        elif name:
            with namespaces.enter_netns_at(path), Netlink() as inside:
                inside.delete_link(name)


def read_endpoint(path: Path, subnet: Net, template: SandboxEndpoint) -> SandboxEndpoint | None:
    """Complete `template` from the sandbox's interface that has an address in `subnet`, if any."""
    with Netlink() as host, namespaces.enter_netns_at(path), Netlink() as inside:
        for index, entry in inside.list_addresses():
            if entry.ip in subnet and (link := inside.find_link_by_index(index)):
                peer = host.find_link_by_index(link.link_index)
                return replace(
                    template,
                    interface=link.name,
                    mac=link.mac,
                    ipv4=str(entry.ip),
                    prefix=entry.network.prefixlen,
                    host_interface=peer.name if peer else "",
                )
    return None


def set_default_routes(path: Path, routes: Iterable[tuple[str, str]]) -> None:
    """Replace the sandbox's default routes by these pairs of interface and gateway.

    A route that can't be added is logged and skipped: the container may have set that interface
    down.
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

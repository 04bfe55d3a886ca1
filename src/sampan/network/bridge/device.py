"""Create a network's bridge device, assign its addresses and configure it for published ports.

Runs on the networking thread, in the host's namespace. `ensure_bridge` is idempotent: at each
daemon start it restores what is missing and changes nothing else.
"""

import logging
import re
import secrets
from contextlib import ExitStack, suppress
from ipaddress import IPv4Interface, IPv6Interface, ip_address, ip_interface, ip_network

from sampan.errors import Denied
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.log import fields
from sampan.linux.net import rtmessages as rt
from sampan.linux.net import rtroutes
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError
from sampan.linux.sysctl import ensure_sysctl
from sampan.network.model import (
    OPTION_ICC,
    OPTION_MASQUERADE,
    OPTION_MTU,
    OPTION_SOURCES,
    OVERLAY,
    LocalNetwork,
)
from sampan.network.options import list_trusted_interfaces
from sampan.network.ports.ruleset import BridgeRules

log = logging.getLogger(__name__)

INTERFACE_SYSCTL_DIR = "net/ipv4/conf"
_IFNAMSIZ = 15  # without the NUL


def derive_mac(ipv4: str) -> str:
    """Return Docker's MAC for an IPv4 address: 02:42 and the address, or random bytes for ""."""
    if not ipv4:
        return "02:42:" + secrets.token_bytes(4).hex(":")
    return "02:42:" + ip_address(ipv4).packed.hex(":")


def get_mtu(network: LocalNetwork) -> int:
    """Return the network's MTU option, or 0 for the kernel's default."""
    text = network.options.get(OPTION_MTU, "")
    return int(text) if text.isdecimal() else 0


def list_gateway_addresses(network: LocalNetwork) -> list[IPv4Interface | IPv6Interface]:
    """Return the addresses, with prefix length, that the network's bridge has on the host."""
    return [
        ip_interface(f"{pool.gateway}/{ip_network(pool.subnet).prefixlen}")
        for pool in network.enabled_pools
        if pool.gateway and not network.is_host_unaddressed(ip_network(pool.subnet).version)
    ]


def ensure_bridge(
    netlink: Netlink,
    network: LocalNetwork,
    undo: ExitStack,
    *,
    has_firewall: bool = True,
    sysctl_dir: str = INTERFACE_SYSCTL_DIR,
) -> int:
    """Create the network's bridge and addresses where missing; return the bridge's index.

    Pushes their removal on `undo`, brings the bridge up, and sets its sysctls below `sysctl_dir`.
    `route_localnet` is enabled only with `has_firewall`, which means that rules protect the host's
    loopback. Raises Denied if the name belongs to an interface that is not a bridge.
    """
    desired = list_gateway_addresses(network)
    link = netlink.find_link(network.bridge_name)
    if link is None:
        ipv4 = next((str(entry.ip) for entry in desired if entry.version == 4), None)
        mac = derive_mac(ipv4) if ipv4 else ""
        # neighbour discovery is multicast: while a new bridge learns, the first packets wait 1 s
        request = rt.create_bridge(
            network.bridge_name, mac=mac, mtu=get_mtu(network), snooping=not network.enable_ipv6
        )
        undo.callback(call_logging_errors, remove_bridge, netlink, network, what="undo a bridge")
        netlink.execute(request)
        if network.enable_ipv6:
            _disable_dad(network.bridge_name)
        link = netlink.get_link(network.bridge_name)
        log.info(fields("bridge.created", bridge=network.bridge_name, network=network.name))
    elif link.kind != "bridge":  # our address and rules would take over a host interface
        raise Denied(f"existing interface {network.bridge_name} is not a bridge")
    if any(entry.version == 6 for entry in desired):
        ensure_sysctl(f"net/ipv6/conf/{network.bridge_name}/disable_ipv6", "0")
        # a container must not tell the host where to route
        ensure_sysctl(f"net/ipv6/conf/{network.bridge_name}/accept_ra", "0")
    existing = [entry for _, entry in netlink.list_addresses(link.index)]
    new_addresses = [entry for entry in desired if entry not in existing]
    undo.callback(_remove_addresses, netlink, link.index, new_addresses)
    requests = [rtroutes.add_address(link.index, entry) for entry in new_addresses]
    if not link.up:
        requests.append(rt.set_up(link.index))
    if requests:
        netlink.execute(*requests)
    # published ports on 127.0.0.1 are rewritten to the container's address: without this the
    # kernel drops packets between loopback addresses and the bridge. The firewall's `guard` chain
    # keeps containers from using it in the other direction
    route_localnet = "1" if has_firewall else "0"
    ensure_sysctl(f"{sysctl_dir}/{network.bridge_name}/route_localnet", route_localnet)
    if network.is_isolated_copy:  # don't answer ARP there for the original network's gateway
        ensure_sysctl(f"{sysctl_dir}/{network.bridge_name}/arp_ignore", "8")
    return link.index


def _remove_addresses(
    netlink: Netlink, index: int, addresses: list[IPv4Interface | IPv6Interface]
) -> None:
    """Remove addresses from a bridge; missing ones are skipped."""
    for entry in addresses:
        with suppress(NetlinkError):
            netlink.execute(rtroutes.delete_address(index, entry))


def _disable_dad(name: str) -> None:
    """Disable duplicate address detection, so that a new bridge's link-local address works at once.

    Without that address the host can't resolve neighbours for packets that it forwards. Leaves IPv6
    disabled on the bridge; the caller enables it.
    """
    ensure_sysctl(f"net/ipv6/conf/{name}/disable_ipv6", "1")
    ensure_sysctl(f"net/ipv6/conf/{name}/accept_dad", "0")
    ensure_sysctl(f"net/ipv6/conf/{name}/dad_transmits", "0")


def remove_bridge(netlink: Netlink, network: LocalNetwork) -> None:
    """Delete the network's bridge or parent, unless it is missing or was adopted."""
    if not network.adopted:
        netlink.delete_link(network.bridge_name)


def make_port_name(prefix: str, endpoint_id: str) -> str:
    """Return the name of an endpoint's host end: always 15 characters, so never `veth0`."""
    return f"{prefix}{endpoint_id}"[:_IFNAMSIZ]


def list_leftover_veths(netlink: Netlink, network: LocalNetwork, prefix: str) -> list[str]:
    """Return the names of our veth interfaces that removed sandboxes left on the bridge.

    A namespace exists until the kernel stops retransmitting on its closing connections. That takes
    minutes if the peers are gone too, so its interfaces would outlive the bridge.
    """
    bridge = netlink.find_link(network.bridge_name)
    pattern = re.compile(f"{re.escape(prefix)}[0-9a-f]{{{_IFNAMSIZ - len(prefix)}}}")
    if bridge is None or network.has_parent:  # a parent may be the bridge of another network
        return []
    ports = [link.name for link in netlink.list_links(bridge.index) if link.master == bridge.index]
    return list(filter(pattern.fullmatch, ports))


def describe_bridge_rules(network: LocalNetwork) -> BridgeRules:
    """Return the firewall settings of the network's bridge; an overlay has only a name.

    Inter-container communication and masquerading default to enabled.
    """
    if network.driver == OVERLAY:  # frames pass unchanged: the host has no address in it
        return BridgeRules(name=network.bridge_name)
    subnets = {ip_network(pool.subnet).version: pool.subnet for pool in network.enabled_pools}
    return BridgeRules(
        name=network.bridge_name,
        subnet=subnets.get(4, ""),
        subnet6=subnets.get(6, ""),
        internal=network.internal,
        icc=network.get_flag(OPTION_ICC, default=True),
        masquerade=network.get_flag(OPTION_MASQUERADE, default=True),
        source=network.options.get(OPTION_SOURCES[0], ""),
        source6=network.options.get(OPTION_SOURCES[1], ""),
        host_isolated=network.is_isolated_copy,
        trusted=list_trusted_interfaces(network.options),
    )

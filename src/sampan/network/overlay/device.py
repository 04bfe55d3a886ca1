"""The kernel devices of an overlay network: a bridge, with a VXLAN device as one of its ports.

    sandbox --veth-- bridge --- vxlan ==UDP== vxlan --- bridge --veth-- sandbox
                     (no address: the host isn't in the network)

The device neither learns nor floods: each remote address has a permanent neighbour entry and FDB
entry (`sync_peers`), and the device answers ARP requests itself. Both devices are in the daemon's
network namespace and named after the instance and the VNI. After a restart, existing devices are
adopted; a device with a different VTEP is recreated.

Runs on the networking thread.
"""

import errno
import logging
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import Struct

from sampan.errors import Unavailable
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net import rtmessages as rt
from sampan.linux.net import rtneigh
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError
from sampan.linux.sysctl import ensure_sysctl
from sampan.network.bridge.device import derive_mac, get_mtu, remove_bridge
from sampan.network.model import LocalNetwork
from sampan.network.overlay.model import OPTION_ENCRYPTED, OPTION_VNI, OverlayPeer

log = logging.getLogger(__name__)

OVERHEAD_BYTES = 50  # outer Ethernet, IP, UDP and VXLAN headers
_DEFAULT_UNDERLAY_MTU = 1500


class Underlay(Struct):
    """This node's tunnel endpoint; `vtep` is "" until the swarm provides it.

    Encrypted tunnels originate in the namespace `encrypted_netns`.
    """

    encrypted_netns: Path
    vtep: str = ""
    port: int = 4789


def make_bridge_name(prefix: str, vni: int) -> str:
    """Return the prefix, "b" and the VNI in hexadecimal: `ovb1001`."""
    return f"{prefix}b{vni:x}"


def make_vxlan_name(network: LocalNetwork) -> str:
    """Return the name of the network's VXLAN device: `ovx1001` for the bridge `ovb1001`."""
    vni = f"{get_vni(network):x}"
    return f"{network.bridge_name.removesuffix(f'b{vni}')}x{vni}"


def get_vni(network: LocalNetwork) -> int:
    return int(network.options[OPTION_VNI])


def read_underlay_mtu(netlink: Netlink, vtep: str) -> int:
    """Return the MTU of the interface that has the address `vtep`; 1500 if none has."""
    index = next((index for index, entry in netlink.list_addresses() if str(entry.ip) == vtep), 0)
    link = netlink.find_link_by_index(index)
    return link.mtu if link else _DEFAULT_UNDERLAY_MTU


def ensure_overlay(
    netlink: Netlink, network: LocalNetwork, underlay: Underlay, undo: ExitStack
) -> int:
    """Create the network's bridge and VXLAN device where missing; return the bridge's index.

    Replaces a VXLAN device whose settings differ, and pushes the removal of new devices on `undo`.
    Raises Unavailable if the VNI is in use, or if a device is missing and the VTEP is not known
    yet.
    """
    link = netlink.find_link(network.bridge_name)
    vxlan = rtneigh.find_vxlan(netlink, make_vxlan_name(network))
    if not underlay.vtep and (link is None or vxlan is None):
        raise Unavailable(f"network {network.name} is waiting for its swarm")
    if link is None:
        undo.callback(call_logging_errors, remove_bridge, netlink, network, what="undo a bridge")
        mac = derive_mac("")
        request = rt.create_bridge(
            network.bridge_name, mac=mac, mtu=get_mtu(network), snooping=False
        )
        netlink.execute(request)
        ensure_sysctl(f"net/ipv6/conf/{network.bridge_name}/disable_ipv6", "1")
        link = netlink.get_link(network.bridge_name)
        log.info(fields("overlay.created", bridge=network.bridge_name, network=network.name))
    if underlay.vtep:
        _ensure_vxlan(netlink, network, underlay, link.index, undo)
    return link.index


def _ensure_vxlan(
    netlink: Netlink, network: LocalNetwork, underlay: Underlay, bridge: int, undo: ExitStack
) -> None:
    """Create the VXLAN device, replacing one that differs, and push its removal on `undo`.

    The device has IPv6 only if the network does. Raises Unavailable if the VNI is in use, or an
    encrypted network has no WireGuard namespace.
    """
    name = make_vxlan_name(network)
    desired = rtneigh.Vxlan(
        name, get_vni(network), underlay.vtep, underlay.port, bridge, get_mtu(network)
    )
    vxlan = rtneigh.find_vxlan(netlink, name)
    if vxlan and vxlan[1] == desired:
        if network.enable_ipv6:
            _enable_ipv6(name)
        return
    netlink.delete_link(name)
    undo.callback(call_logging_errors, netlink.delete_link, name, what="undo a tunnel")
    try:
        if OPTION_ENCRYPTED in network.options:
            _create_encrypted(desired, underlay.encrypted_netns)
        else:
            netlink.execute(rtneigh.create_vxlan(desired))
    except NetlinkError as error:
        if error.errno != errno.EEXIST:
            raise
        raise Unavailable(
            f"network {network.name}: VXLAN {desired.vni} on port {desired.port} is in use on this"
            " machine",
            hint="two swarm nodes on one machine need a network namespace each",
        ) from error
    ensure_sysctl(f"net/ipv6/conf/{name}/disable_ipv6", "1")
    if network.enable_ipv6:
        _enable_ipv6(name)


def _enable_ipv6(name: str) -> None:
    """Enable IPv6 on a VXLAN device, without an address, so that it answers for neighbours.

    Router advertisements are ignored.
    """
    ensure_sysctl(f"net/ipv6/conf/{name}/addr_gen_mode", "1")
    ensure_sysctl(f"net/ipv6/conf/{name}/accept_ra", "0")
    ensure_sysctl(f"net/ipv6/conf/{name}/disable_ipv6", "0")


def _create_encrypted(desired: rtneigh.Vxlan, path: Path) -> None:
    """Create a VXLAN device that sends through WireGuard. Raises Unavailable without it."""
    if not namespaces.is_netns(path):
        raise Unavailable("there is no encrypted connection to other nodes")
    with (
        namespaces.CURRENT_NETNS.open() as host_netns,
        namespaces.enter_netns_at(path),
        Netlink() as inside,
    ):
        inside.execute(rtneigh.create_vxlan(desired, host_netns.fileno()))


class VxlanEntries(Struct, frozen=True):
    """The entries that were written to a VXLAN device: MACs by address, VTEPs by MAC."""

    index: int
    macs: Mapping[str, str]
    vteps: Mapping[str, str]


def sync_peers(
    netlink: Netlink,
    network: LocalNetwork,
    vtep: str,
    peers: Iterable[OverlayPeer],
    previous: VxlanEntries | None = None,
) -> VxlanEntries | None:
    """Sync the VXLAN device's neighbour and FDB entries with the remote `peers`.

    Returns the entries, or None if the device is missing. Pass the last result as `previous` to
    avoid a kernel dump, whose cost grows with the number of entries.
    """
    vxlan = rtneigh.find_vxlan(netlink, make_vxlan_name(network))
    if vxlan is None:
        return None
    index, _ = vxlan
    remote_peers = [peer for peer in peers if peer.vtep != vtep]
    macs = {
        address: derive_mac(peer.address)
        for peer in remote_peers
        for address in filter(None, (peer.address, peer.address6))
    }
    vteps = {macs[peer.address]: peer.vtep for peer in remote_peers}
    if previous is None or previous.index != index:
        neighbours = rtneigh.list_neighbours(netlink, index, with_ipv6=network.enable_ipv6)
        previous = VxlanEntries(index, neighbours, rtneigh.list_fdb_entries(netlink, index))
    deletions = [
        *(rtneigh.delete_neighbour(index, address) for address in previous.macs.keys() - macs),
        *(
            rtneigh.delete_fdb_entry(index, mac, previous.vteps[mac])
            for mac in previous.vteps.keys() - vteps
        ),
        # otherwise, if the address moves to this node, the bridge would drop its frames for five
        # minutes
        *(rtneigh.delete_learned_mac(index, mac) for mac in previous.vteps.keys() - vteps),
    ]
    # FDB entries first: a container may use a MAC as soon as it resolves
    additions = [
        rtneigh.set_fdb_entry(index, *entry) for entry in vteps.items() - previous.vteps.items()
    ]
    additions += [
        rtneigh.set_neighbour(index, *entry) for entry in macs.items() - previous.macs.items()
    ]
    for request in deletions:
        with suppress(NetlinkError):  # already removed
            netlink.execute(request)
    netlink.execute(*additions)
    return VxlanEntries(index, macs, vteps)

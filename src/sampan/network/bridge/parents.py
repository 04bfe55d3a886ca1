"""Find or create the parent interface of a macvlan or ipvlan network.

    eth0           a host interface, used as it is
    eth0.10        VLAN 10 of eth0; created if missing, and then removed with the network
    dm-<id>        no parent given (di-<id> for ipvlan): one end of an unconnected veth pair, so the
                   network's containers reach only each other. (Every kernel that runs containers
                   has veth; the dummy driver that Docker uses is often missing.)

Runs on the networking thread, in the host's namespace.
"""

import errno
import logging

from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.log import fields
from sampan.linux.net import rtmessages as rt
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError
from sampan.linux.privileges import PrivilegedFeature, read_privileges
from sampan.network.model import IPVLAN, MACVLAN, LocalNetwork

log = logging.getLogger(__name__)

_DUMMY_PREFIXES = {MACVLAN: "dm-", IPVLAN: "di-"}  # Docker's names
_DUMMY_PEER_PREFIX = "dp-"
_MAX_VLAN = 4094


def make_dummy_parent_name(driver: str, short_id: str) -> str:
    """Return the name of the interface that is made for a network without the option `parent`."""
    return f"{_DUMMY_PREFIXES[driver]}{short_id}"


def split_vlan(parent: str) -> tuple[str, int]:
    """Split a name like `eth0.10` into interface and VLAN id. Raises InvalidArgument."""
    master, dot, text = parent.rpartition(".")
    if not dot or not master:
        raise InvalidArgument(
            f"invalid subinterface vlan name {parent}, example formatting is eth0.10"
        )
    if not text.isdecimal():
        raise InvalidArgument(
            f"unable to parse a valid vlan id from: {text} (ex. eth0.10 for vlan 10)"
        )
    if not 1 <= int(text) <= _MAX_VLAN:
        raise InvalidArgument(f"vlan id must be between 1-{_MAX_VLAN}, received: {text}")
    return master, int(text)


def ensure_parent(netlink: Netlink, network: LocalNetwork) -> int:
    """Return the index of the network's parent interface, creating a missing VLAN or dummy parent.

    Raises InvalidArgument for any other missing interface, and Unsupported if VLANs are
    unavailable.
    """
    name = network.bridge_name
    link = netlink.find_link(name)
    if link is None:
        if name == make_dummy_parent_name(network.driver, network.id[:12]):
            netlink.execute(*rt.create_veth_pair(name, _DUMMY_PEER_PREFIX + network.id[:12]))
        else:
            read_privileges().require(PrivilegedFeature.HOST_LINKS)
            _create_vlan(netlink, name)
        link = netlink.get_link(name)
        log.info(fields("network.parent_created", parent=name, network=network.name))
    return link.index


def _create_vlan(netlink: Netlink, name: str) -> None:
    """Create the VLAN interface for a name like `eth0.10`.

    Raises InvalidArgument for an invalid name or a missing parent, and Unsupported without the
    8021q module.
    """
    master, vlan_id = split_vlan(name)
    link = netlink.find_link(master)
    if link is None:
        raise InvalidArgument(f"-o parent interface was not found on the host: {master}")
    try:
        netlink.execute(rt.create_vlan(name, link.index, vlan_id))
    except NetlinkError as error:
        if error.errno == errno.EOPNOTSUPP:
            raise Unsupported(
                f"failed to create {name} vlan link: operation not supported",
                hint="the kernel module 8021q is missing",
            ) from error
        raise

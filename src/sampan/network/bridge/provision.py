"""Create and remove networks in the kernel: bridges, firewall rules and address pools.

Owned by the networking thread. `start` reconciles the host with the stored networks and
creates the three predefined ones. The default bridge follows the daemon's settings, all others
their documents. Each step pushes its undo before it runs, since it may fail half-way.
"""

import logging
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from ipaddress import ip_interface, ip_network

from msgspec.structs import replace

from sampan.errors import AlreadyExists, Denied, Internal, SampanError, Unavailable
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.go.gotime import now_ns
from sampan.lib.ids import random_id
from sampan.lib.log import fields
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError
from sampan.linux.sysctl import open_sysctl_directory
from sampan.network.bridge import device as bridge
from sampan.network.bridge import parents
from sampan.network.bridge.default_bridge import apply_bridge_settings, has_fixed_range
from sampan.network.dns.files import list_nameservers
from sampan.network.dns.host_resolver import read_host_resolv_conf
from sampan.network.ipam import Net, NetworkAddresses, choose_subnet, find_overlap
from sampan.network.model import (
    BRIDGE,
    HOST,
    NONE,
    NULL_DRIVER,
    OPTION_BRIDGE_NAME,
    OPTION_DEFAULT,
    OPTION_HOST_IP,
    OPTION_ICC,
    OPTION_MASQUERADE,
    OPTION_MTU,
    OVERLAY,
    LocalNetwork,
    NetworkSettings,
    NetworkSpec,
    Pool,
)
from sampan.network.networks import NetworkTable
from sampan.network.overlay import device as overlay_device
from sampan.network.plan import (
    can_share_parent,
    complete_pool,
    make_local_ipv6_subnet,
    plan_network,
)
from sampan.network.ports.firewall import Firewall
from sampan.network.ports.forwarding import (
    ensure_ipv4_forwarding,
    ensure_ipv6_forwarding,
    route_between_isolated_ports,
)

log = logging.getLogger(__name__)


class Provisioner:
    def __init__(
        self,
        table: NetworkTable,
        settings: NetworkSettings,
        netlink: Netlink,
        firewall: Firewall,
        addresses: NetworkAddresses,
        *,
        host: Netlink,
    ) -> None:
        """Use `netlink` in the bridges' namespace; `host` differs only for a rootless engine."""
        self._host = host
        self._table = table
        self._settings = settings
        self._netlink = netlink
        self._firewall = firewall
        self._addresses = addresses
        self._indexes: dict[str, int] = {}  # network id -> bridge's interface index
        self.underlay = overlay_device.Underlay(settings.encrypted_netns_path)

    def start(self) -> None:
        """Start the firewall, add the predefined networks, and set all up in the kernel.

        With `ip_forward`, first enables IPv4 forwarding. A network that can't be set up is logged
        and skipped.
        """
        if self._settings.ip_forward:
            ensure_ipv4_forwarding(self._set_forward_policy_drop)
        self._firewall.start()
        for name, driver in ((HOST, HOST), (NONE, NULL_DRIVER)):
            if self._table.find_by_name(name) is None:
                self._table.put(LocalNetwork(random_id(), name, driver, now_ns()))
        self._ensure_default_bridge()
        networks = self._table.list_with_devices()
        bridges = [network for network in networks if not network.has_parent]
        self._firewall.add_bridges([bridge.describe_bridge_rules(network) for network in bridges])
        with open_sysctl_directory(bridge.INTERFACE_SYSCTL_DIR) as sysctl_dir:
            for network in networks:
                self._try_to_set_up(network, sysctl_dir)

    def _try_to_set_up(self, network: LocalNetwork, sysctl_dir: str) -> None:
        """Set the network up in the kernel; on failure log it and remove its firewall rules.

        Unavailable is logged as a wait, other errors (OSError, SampanError) with a traceback.
        """
        try:
            self._set_up(network, sysctl_dir)
        except Unavailable as error:
            log.info(fields("network.waits", network=network.name, reason=error.message))
        except (OSError, SampanError):  # one broken network must not keep the others down
            log.exception(fields("network.failed", network=network.name))
        else:
            return
        if not network.has_parent:
            self._remove_rules(network)

    def _set_forward_policy_drop(self, version: int) -> None:
        """Make the firewall drop forwarded packets of this IP version, unless configured not to."""
        if not self._settings.ip_forward_no_drop:
            self._firewall.set_forward_policy_drop(version)

    def _set_up(self, network: LocalNetwork, sysctl_dir: str = bridge.INTERFACE_SYSCTL_DIR) -> None:
        """Set up the network's addresses, device and rules; undo all if one step fails."""
        with ExitStack() as undo:
            undo.callback(self._addresses.remove_network, network.id)
            self._addresses.add_network(network)
            undo.callback(self._indexes.pop, network.id, None)
            self._indexes[network.id] = self._set_up_device(network, undo, sysctl_dir)
            if not network.has_parent:
                undo.callback(self._remove_rules, network)
                self._firewall.add_bridge(bridge.describe_bridge_rules(network))
            undo.pop_all()

    def _set_up_device(self, network: LocalNetwork, undo: ExitStack, sysctl_dir: str) -> int:
        """Create the network's bridge, overlay devices or parent if missing; return its index.

        Pushes their removal on `undo`. For a bridge, also enables IPv6 forwarding if needed, and
        routing between isolated ports if inter-container communication is off.
        """
        if network.has_parent:
            if self._netlink.find_link(network.bridge_name) is None:
                removal = (bridge.remove_bridge, self._netlink, network)
                undo.callback(call_logging_errors, *removal, what="undo a parent")
            return parents.ensure_parent(self._netlink, network)
        if network.driver == OVERLAY:
            return overlay_device.ensure_overlay(self._netlink, network, self.underlay, undo)
        if network.enable_ipv6 and self._settings.ip_forward and not network.internal:
            ensure_ipv6_forwarding(self._set_forward_policy_drop, self._list_uplinks())
        index = bridge.ensure_bridge(
            self._netlink, network, undo, has_firewall=self._settings.rules, sysctl_dir=sysctl_dir
        )
        if self._settings.rules and not network.get_flag(OPTION_ICC, default=True):
            route_between_isolated_ports(network.bridge_name)
        return index

    def _remove_rules(self, network: LocalNetwork) -> None:
        """Remove the firewall rules of the network's bridge; a failure is only logged."""
        call_logging_errors(
            self._firewall.remove_bridges, [network.bridge_name], what="undo a bridge's rules"
        )

    def ensure_swarm_network(self, network: LocalNetwork) -> None:
        """Store a network of the swarm, and create or update its address pools and devices.

        If a new network's setup fails, its document is removed again.
        """
        existing = self._table.find(network.id)
        if existing != network:
            self._table.put(network)
        if network.id in self._indexes:
            self._addresses.add_network(network)  # the network may have gained IPv6 since
            with ExitStack() as undo:
                overlay_device.ensure_overlay(self._netlink, network, self.underlay, undo)
                undo.pop_all()
            return
        try:
            self._set_up(network)
        except BaseException:
            if existing is None:
                call_logging_errors(self._table.remove, network, what="undo a network")
            raise

    def _list_uplinks(self) -> list[str]:
        """Return the names of the interfaces that have the host's IPv6 default routes."""
        indexes = {
            route.index
            for route in self._netlink.list_routes(6)
            if route.destination.prefixlen == 0
        }
        return [link.name for link in map(self._netlink.find_link_by_index, indexes) if link]

    def get_uplink_index(self, network: LocalNetwork) -> int:
        """Return the index of the network's bridge or parent. Raises Unavailable without one."""
        if network.id not in self._indexes:
            raise Unavailable(f"the bridge of network {network.name} couldn't be set up")
        return self._indexes[network.id]

    def create(self, spec: NetworkSpec) -> LocalNetwork:
        """Validate, store and set up a network; a failed setup is undone.

        An existing interface of the same name is adopted. Raises AlreadyExists if the name is in
        use, Internal if the parent can't be shared, and the errors of `plan_network`.
        """
        if self._table.find_by_name(spec.name) and spec.name not in {BRIDGE, HOST, NONE}:
            raise AlreadyExists(f"network with name {spec.name} already exists")
        network = plan_network(
            spec,
            created_ns=now_ns(),
            network_subnets=self._table.list_subnets(),
            host_subnets=self._list_host_subnets(),
            default_pools=self._settings.default_address_pools,
            bridges={
                existing.bridge_name: existing.id
                for existing in self._table.list_with_devices()
                if existing.driver == BRIDGE
            },
        )
        self._check_parent(network)
        adopted = self._netlink.find_link(network.bridge_name) is not None
        network = replace(network, adopted=adopted)
        self._table.put(network)
        try:
            self._set_up(network)
        except BaseException:
            call_logging_errors(self._table.remove, network, what="undo a network")
            raise
        log.info(fields("network.created", network=network.name, id=network.id))
        return network

    def list_warnings(self, network: LocalNetwork) -> list[str]:
        """Return a warning for each overlap of a bridge's subnet with another host interface.

        Link-local addresses, other drivers and isolated copies get no warnings.
        """
        if network.driver != BRIDGE or network.is_isolated_copy:
            return []
        subnets = [ip_network(pool.subnet) for pool in network.enabled_pools]
        return [
            f"subnet {subnet} overlaps with {entry.network} of the host's interface "
            f"{link.name}: addresses in it may become unreachable"
            for subnet in subnets
            for index, entry in self._netlink.list_addresses(version=subnet.version)
            if find_overlap(subnet, [entry.network])
            and index != self._indexes.get(network.id)
            and not entry.is_link_local
            and (link := self._netlink.find_link_by_index(index))
        ]

    def _list_siblings(self, network: LocalNetwork) -> list[LocalNetwork]:
        """Return the other macvlan and ipvlan networks on the same parent; [] for other drivers."""
        return [
            other
            for other in self._table.list_with_devices()
            if network.has_parent
            and other.has_parent
            and other.id != network.id
            and other.bridge_name == network.bridge_name
        ]

    def _check_parent(self, network: LocalNetwork) -> None:
        """Raise Internal if another network uses the parent interface in an incompatible way."""
        for other in self._list_siblings(network):
            if not can_share_parent(network, other):
                user = parents.make_dummy_parent_name(other.driver, other.id[:12])
                raise Internal(
                    f"network {user} is already using parent interface {network.bridge_name}"
                )

    def remove(self, network: LocalNetwork) -> None:
        """Remove a network without endpoints. Raises Denied for a predefined network."""
        if network.predefined:
            raise Denied(f"{network.name} is a pre-defined network and cannot be removed")
        self.tear_down(network)
        log.info(fields("network.removed", network=network.name, id=network.id))

    def remove_many(self, networks: Sequence[LocalNetwork]) -> list[LocalNetwork]:
        """Remove networks with one firewall update and one commit, and return the removed ones.

        A network that can't be removed is logged and keeps working.
        """
        bridges = [
            network for network in networks if not network.has_parent and network.driver != OVERLAY
        ]
        self._firewall.remove_bridges([network.bridge_name for network in bridges])
        with suppress(NetlinkError):  # the networks that failed are retried individually below
            self._remove_devices(bridges)
        removed_ids = {network.id for network in bridges if self._is_device_released(network)}
        self._commit_removal([network for network in bridges if network.id in removed_ids])
        removed_ids |= {
            network.id
            for network in networks
            if network.id not in removed_ids and self._try_to_remove(network)
        }
        removed = [network for network in networks if network.id in removed_ids]
        for network in removed:
            log.info(fields("network.removed", network=network.name, id=network.id))
        return removed

    def _is_device_released(self, network: LocalNetwork) -> bool:
        """Return whether no device of ours is left for the network: it is gone or was adopted."""
        return network.adopted or self._netlink.find_link(network.bridge_name) is None

    def _commit_removal(self, networks: Sequence[LocalNetwork]) -> None:
        """Delete the networks' documents, and forget their address pools and interface indexes.

        If the deletion fails, sets the networks up again and raises.
        """
        try:
            self._table.remove_many(networks)
        except BaseException:
            for network in networks:
                call_logging_errors(self._set_up, network, what="undo the removal of a network")
            raise
        for network in networks:
            self._addresses.remove_network(network.id)
            self._indexes.pop(network.id, None)

    def _try_to_remove(self, network: LocalNetwork) -> bool:
        """Tear the network down and return True; on failure log, restore it and return False."""
        try:
            self.tear_down(network)
        except (OSError, SampanError) as failure:
            log.warning(fields("network.not_removed", network=network.name, reason=failure))
            call_logging_errors(self._set_up, network, what="undo the removal of a network")
            return False
        return True

    def tear_down(self, network: LocalNetwork) -> None:
        """Remove the network's devices, firewall rules, address pools and stored document.

        An adopted interface is kept. So is a shared parent, whose ownership passes to another
        network.
        """
        siblings = self._list_siblings(network)
        if not network.has_parent:
            self._firewall.remove_bridges([network.bridge_name])
        if not siblings:
            self._remove_devices([network])
        elif not network.adopted:  # we created the parent, so a sibling takes over its removal
            self._table.put(replace(siblings[0], adopted=False))
        self._commit_removal([network])

    def _remove_devices(self, networks: Iterable[LocalNetwork]) -> None:
        """Delete our bridges, parents, tunnels and leftover ports at once. Raises NetlinkError."""
        names: list[str] = []
        for network in networks:
            names += bridge.list_leftover_veths(self._netlink, network, self._settings.veth_prefix)
            if network.driver == OVERLAY:
                names.append(overlay_device.make_vxlan_name(network))
            if not network.adopted:
                names.append(network.bridge_name)
        self._netlink.delete_links(names)

    def remove_all_devices(self) -> None:
        """Delete the devices of all networks, and keep their documents; only log a failure."""
        try:
            self._remove_devices(self._table.list_with_devices())
        except NetlinkError as failure:
            log.warning(fields("bridge.not_removed", reason=failure))

    # --- the default bridge ------------------------------------------------------------------

    def _ensure_default_bridge(self) -> None:
        """Store the default bridge's record, as the settings define it, if it has changed.

        Keeps an existing record's ID and creation time. If the bridge is disabled, tears it down
        instead. Raises InvalidArgument for settings outside its subnet.
        """
        existing = self._table.find_by_name(BRIDGE)
        if self._settings.bridge_name == NONE:
            if existing:
                self.tear_down(existing)
            return
        pool, adopted = self._choose_default_subnet(existing)
        pool = apply_bridge_settings(pool, self._settings, adopted=adopted)
        desired = LocalNetwork(
            id=existing.id if existing else random_id(),
            name=BRIDGE,
            driver=BRIDGE,
            created_ns=existing.created_ns if existing else now_ns(),
            enable_ipv6=self._settings.ipv6,
            pools=(pool, *self._choose_default_pools6(existing)),
            options=self._make_default_options(),
            bridge_name=self._settings.bridge_name,
            adopted=adopted,
        )
        if desired != existing:
            self._table.put(desired)

    def _choose_default_pools6(self, existing: LocalNetwork | None) -> list[Pool]:
        """Return the default bridge's IPv6 pools; none if IPv6 is off.

        Precedence: `fixed-cidr-v6`, the stored pools, a new local subnet.
        """
        if not self._settings.ipv6:
            return []
        if self._settings.fixed_cidr_v6:
            return [complete_pool(Pool(subnet=self._settings.fixed_cidr_v6))]
        stored = [pool for pool in existing.enabled_pools if ":" in pool.subnet] if existing else []
        return stored or [complete_pool(Pool(subnet=str(make_local_ipv6_subnet())))]

    def _make_default_options(self) -> dict[str, str]:
        """Return the default bridge's driver options from the settings; MTU defaults to 1500."""
        settings = self._settings
        return {
            OPTION_DEFAULT: "true",
            OPTION_ICC: str(settings.icc).lower(),
            OPTION_MASQUERADE: str(settings.masquerade).lower(),
            OPTION_HOST_IP: settings.host_ip,
            OPTION_BRIDGE_NAME: settings.bridge_name,
            OPTION_MTU: str(settings.mtu or 1500),
        }

    def _choose_default_subnet(self, existing: LocalNetwork | None) -> tuple[Pool, bool]:
        """Return the default bridge's pool, and whether the bridge is adopted.

        Precedence: `bip`, the bridge's address, `fixed-cidr`, the stored pool, a free subnet.
        """
        link = self._netlink.find_link(self._settings.bridge_name)
        has_same_name = existing is not None and existing.bridge_name == self._settings.bridge_name
        adopted = link is not None and not (
            has_same_name and existing is not None and not existing.adopted
        )
        if self._settings.bip:
            return _parse_pool(self._settings.bip), adopted
        if link:
            for _, entry in self._netlink.list_addresses(link.index):
                if entry.version == 4 and (
                    adopted or has_fixed_range(_parse_pool(str(entry)), self._settings)
                ):
                    return _parse_pool(str(entry)), adopted
        if self._settings.fixed_cidr:
            return complete_pool(Pool(subnet=self._settings.fixed_cidr)), adopted
        used_subnets = [
            *self._table.list_subnets(exclude_id=existing.id if existing else ""),
            *self._list_host_subnets(),
        ]
        if existing and existing.pools:
            subnet = ip_network(existing.pools[0].subnet)
            if not find_overlap(subnet, used_subnets):
                return existing.pools[0], adopted
        free_subnet = choose_subnet(self._settings.default_address_pools, used_subnets)
        return complete_pool(Pool(subnet=str(free_subnet))), adopted

    def _list_host_subnets(self) -> list[Net]:
        """Return the subnets of the host's IPv4 routes and addresses, and its name servers."""
        subnets: list[Net] = []
        for netlink in {self._netlink, self._host}:
            subnets += netlink.list_routed_subnets()
            subnets += [entry.network for _, entry in netlink.list_addresses(version=4)]
        for server in list_nameservers(read_host_resolv_conf()):
            with suppress(ValueError):
                subnets.append(ip_network(server))
        return subnets


def _parse_pool(text: str) -> Pool:
    """Return the pool of a bridge that has this address, such as 172.17.0.1/16."""
    entry = ip_interface(text)
    return Pool(subnet=str(entry.network), gateway=str(entry.ip))

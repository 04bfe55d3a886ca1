"""Create and remove endpoints in the kernel: addresses, interfaces and default routes.

Owned by the networking thread; controller.py records which container has which endpoint. `attach`
undoes everything if one step fails. When a sandbox is dropped, the kernel removes its interfaces in
the background, and they may answer for their addresses a little longer. So such an interface is
deleted explicitly before its address is allocated again.
"""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from ipaddress import ip_address, ip_interface, ip_network
from pathlib import Path

from msgspec.structs import replace

from sampan.errors import Conflict
from sampan.lib.concurrency.cleanup import call_logging_errors
from sampan.lib.log import fields
from sampan.linux.net import rtmessages
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError
from sampan.network import endpoints
from sampan.network.bridge import device as bridge
from sampan.network.bridge import sandbox
from sampan.network.bridge.interface_settings import (
    is_ipv6_disabled_on_endpoint,
    list_interface_sysctls,
)
from sampan.network.bridge.provision import Provisioner
from sampan.network.ipam import AddressInUse, NetworkAddresses
from sampan.network.model import (
    BRIDGE,
    DEFAULT_GATEWAY_AUX,
    IPVLAN,
    OVERLAY,
    EndpointRequest,
    LocalNetwork,
    NetworkSettings,
    SandboxEndpoint,
)

log = logging.getLogger(__name__)

_LINK_LOCAL_PREFIXES = 16, 64  # IPv4, IPv6


class EndpointDevices:
    def __init__(
        self,
        *,
        settings: NetworkSettings,
        provisioner: Provisioner,
        addresses: NetworkAddresses,
        netlink: Netlink,
    ) -> None:
        self._settings = settings
        self._provisioner = provisioner
        self._addresses = addresses
        self._netlink = netlink
        # Address -> interface that may still answer for it.
        self._stale_interfaces: dict[str, str] = {}

    def attach(
        self,
        path: Path,
        attached: Sequence[SandboxEndpoint],
        network: LocalNetwork,
        endpoint: SandboxEndpoint,
        request: EndpointRequest,
        *,
        others: Iterable[SandboxEndpoint] = (),
        on_planned: Callable[[SandboxEndpoint], None] = lambda _: None,
    ) -> SandboxEndpoint:
        """Give the endpoint addresses and an interface in the sandbox; return the result.

        Default routes move to the endpoint if it outranks the sandbox's `attached` endpoints.
        `on_planned` is called before the interface is created. `others` are the network's
        endpoints. A failure undoes every step.
        """
        self._provisioner.get_uplink_index(network)  # a network that isn't set up has no addresses
        before = endpoints.list_default_routes(attached)
        with ExitStack() as undo:
            endpoint = self._assign_addresses(undo, network, endpoint, request)
            mac = _choose_mac(network, request, endpoint.ipv4, others)
            endpoint = replace(
                endpoint,
                interface=endpoints.choose_interface_name(attached, network, request),
                mac="" if network.driver == IPVLAN else mac,  # ipvlan uses its parent's MAC
                direct=network.is_routed and network.has_egress,
            )
            has_route = endpoint.direct or endpoint.gateway or endpoint.gateway6
            if network.has_parent and network.has_egress and not has_route:
                endpoint = replace(endpoint, is_external=True)
            if not network.has_parent:
                name = bridge.make_port_name(self._settings.veth_prefix, endpoint.id)
                endpoint = replace(endpoint, host_interface=name)
            after = endpoints.list_default_routes([*attached, endpoint])
            changed = {
                version: route for version, route in after.items() if route != before.get(version)
            }
            replaced = [before[version] for version in changed if version in before]
            undo.callback(
                call_logging_errors,
                sandbox.set_default_routes,
                path,
                replaced,
                what="remove an egress route",
            )
            gateways = [gateway for _, gateway in changed.values()]
            attachment = self._plan_attachment(network, endpoint, request, gateways)
            on_planned(endpoint)
            sandbox.attach(self._netlink, path, attachment)
            undo.pop_all()
        log.debug(fields("endpoint.joined", network=network.name, address=endpoint.ipv4))
        return endpoint

    def undo_attach(
        self, path: Path, attached: Sequence[SandboxEndpoint], endpoint: SandboxEndpoint
    ) -> None:
        """Undo an `attach`; `attached` are the remaining endpoints. Failures are logged."""
        self.unplug(path, attached, endpoint)
        self._release_addresses(endpoint)

    def unplug(
        self, path: Path, attached: Sequence[SandboxEndpoint], endpoint: SandboxEndpoint
    ) -> None:
        """Remove an endpoint's interface and repair the routes, but keep its addresses.

        `attached` are the remaining endpoints. Failures are only logged.
        """
        call_logging_errors(self._delete_interface, path, endpoint, what="undo an interface")
        self.repair_routes(path, endpoints.list_default_routes([*attached, endpoint]), attached)

    def repair_routes(
        self, path: Path, before: Mapping[int, endpoints.Route], attached: Iterable[SandboxEndpoint]
    ) -> None:
        """Set the default routes of `attached` that differ from `before`; only log failures."""
        after = endpoints.list_default_routes(attached)
        routes = [route for version, route in after.items() if route != before.get(version)]
        if routes:
            call_logging_errors(
                sandbox.set_default_routes, path, routes, what="switch the egress route"
            )

    def _plan_attachment(
        self,
        network: LocalNetwork,
        endpoint: SandboxEndpoint,
        request: EndpointRequest,
        gateways: Sequence[str],
    ) -> sandbox.InterfacePlan:
        """Plan the endpoint's interface, including requested link-local addresses and sysctls."""
        prefixed = [(endpoint.ipv4, endpoint.prefix), (endpoint.ipv6, endpoint.prefix6)]
        prefixed += [
            (address, _LINK_LOCAL_PREFIXES[":" in address]) for address in request.link_local
        ]
        return sandbox.InterfacePlan(
            name=endpoint.interface,
            network=network,
            uplink=self._provisioner.get_uplink_index(network),
            host_name=endpoint.host_interface,
            mac=endpoint.mac,
            addresses=[
                ip_interface(f"{address}/{length}") for address, length in prefixed if address
            ],
            gateways=gateways,
            settings=list_interface_sysctls(request.driver_opts, endpoint.interface),
        )

    def _assign_addresses(
        self,
        undo: ExitStack,
        network: LocalNetwork,
        endpoint: SandboxEndpoint,
        request: EndpointRequest,
    ) -> SandboxEndpoint:
        """Allocate addresses, fill in gateways, and push the addresses' release on `undo`.

        IPv6 is skipped if the request or its sysctls disable it. A routed network, or one without
        egress, gives no gateway. Deletes any stale interface that still has an allocated address.
        """
        with_ipv6 = request.with_ipv6 and not is_ipv6_disabled_on_endpoint(request.driver_opts)
        owner = endpoint.container_name
        for version, requested in ((4, request.ipv4), (6, request.ipv6))[: 1 + with_ipv6]:
            cidr = self._addresses.allocate(network.id, version, requested, owner=owner)
            if not cidr:
                continue
            address, _, prefix = cidr.partition("/")
            undo.callback(self._addresses.release, network.id, address, owner=owner)
            needs_gateway = network.has_egress and not network.is_routed
            gateway = _choose_gateway(network, address) if needs_gateway else ""
            if version == 4:
                endpoint = replace(endpoint, ipv4=address, prefix=int(prefix), gateway=gateway)
            else:
                endpoint = replace(endpoint, ipv6=address, prefix6=int(prefix), gateway6=gateway)
            self._delete_stale_interface(address)
        return endpoint

    def _release_addresses(self, endpoint: SandboxEndpoint) -> None:
        """Release the endpoint's IP addresses to its network's pools."""
        self._addresses.release(
            endpoint.network_id, endpoint.ipv4, endpoint.ipv6, owner=endpoint.container_name
        )

    def _delete_stale_interface(self, address: str) -> None:
        """Delete the interface that had `address` before, if the kernel hasn't removed it yet."""
        interface = self._stale_interfaces.pop(address, "")
        if interface:
            with suppress(NetlinkError):
                self._netlink.delete_link(interface)

    def detach(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Remove the endpoint's interface from a running sandbox and release its addresses."""
        self._delete_interface(path, endpoint)
        self._release_addresses(endpoint)

    def _delete_interface(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Delete the endpoint's interface from the sandbox at `path`."""
        sandbox.detach(self._netlink, path, endpoint.interface, endpoint.host_interface)

    def release_before_destroy(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Release the endpoint's addresses, before its sandbox is destroyed.

        A veth is left for the kernel to remove, or deleted when its address is reused; a macvlan or
        ipvlan interface is deleted now.
        """
        if endpoint.host_interface:
            for address in filter(None, (endpoint.ipv4, endpoint.ipv6)):
                self._stale_interfaces[address] = endpoint.host_interface
        else:  # two subinterfaces of one parent can't share an address, even briefly
            self._delete_interface(path, endpoint)
        self._release_addresses(endpoint)

    def adopt_existing(self, network: LocalNetwork, endpoint: SandboxEndpoint) -> None:
        """Reserve the addresses of an endpoint that an earlier daemon attached.

        Reconnects it to a recreated bridge. An address conflict is only logged. Raises Unavailable
        if the network is not set up.
        """
        if not network.has_interfaces:
            return
        self._provisioner.get_uplink_index(network)
        for version, address in ((4, endpoint.ipv4), (6, endpoint.ipv6)):
            try:
                if address:
                    self._addresses.allocate(network.id, version, address)
            except AddressInUse:
                log.warning(fields("endpoint.address_in_use", address=address))
        self._reattach(network, endpoint)

    def _reattach(self, network: LocalNetwork, endpoint: SandboxEndpoint) -> None:
        """Reattach the endpoint's host interface to its bridge, if the bridge was recreated.

        Also restores the port's options. Does nothing if there is no such interface.
        """
        if not endpoint.host_interface:
            return
        index = self._provisioner.get_uplink_index(network)
        link = self._netlink.find_link(endpoint.host_interface)
        if link is not None and link.master != index:
            port = sandbox.make_port_request(network, link.name)
            self._netlink.execute(rtmessages.set_master(link.index, index), port)


def _choose_mac(
    network: LocalNetwork, request: EndpointRequest, ipv4: str, others: Iterable[SandboxEndpoint]
) -> str:
    """Return the requested MAC address, or one derived from `ipv4`; random if that is in use.

    A requested duplicate is logged and kept with `may_share_mac`, and raises Conflict otherwise. A
    requested MAC with our 02:42 prefix was probably copied from `inspect`, so it is replaced if it
    is a duplicate, and always in an overlay network.
    """
    requested = request.mac
    is_generated = not requested or requested.startswith("02:42:")
    if is_generated and network.driver == OVERLAY:  # other nodes derive it from the address
        return bridge.derive_mac(ipv4)
    users_by_mac = {other.mac: other.container_name for other in others}
    mac = requested or bridge.derive_mac(ipv4)
    if mac in users_by_mac and not (is_generated or request.may_share_mac):
        raise Conflict(f"container {users_by_mac[mac]} has the MAC address {mac} in {network.name}")
    if mac in users_by_mac and requested:
        log.warning(fields("endpoint.mac_in_use", mac=mac, container=users_by_mac[mac]))
    while is_generated and mac in users_by_mac:
        mac = bridge.derive_mac("")
    return mac


def _choose_gateway(network: LocalNetwork, address: str) -> str:
    """Return the gateway of the pool that contains the address, or "".

    In a bridge network, the pool's default-gateway auxiliary address takes precedence.
    """
    for pool in network.enabled_pools:
        subnet = ip_network(pool.subnet)
        if ip_address(address) in subnet:
            override = pool.aux.get(DEFAULT_GATEWAY_AUX[subnet.version == 6])
            return (override if network.driver == BRIDGE else "") or pool.gateway
    return ""

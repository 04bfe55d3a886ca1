"""Create and remove endpoints in the kernel: addresses, interfaces and default routes.

Owned by the networking thread; controller.py records which container has which endpoint. `attach`
undoes everything if one step fails. When a sandbox is dropped, the kernel removes its interfaces in
the background, and they may answer for their addresses a little longer. So such an interface is
deleted explicitly before its address is allocated again.
"""

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from ipaddress import ip_interface, ip_network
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
from sampan.network.bridge.interface_settings import is_ipv6_off, list_interface_sysctls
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
        self._fading: dict[str, str] = {}  # address -> interface that may still answer for it

    def attach(
        self,
        path: Path,
        present: Sequence[SandboxEndpoint],
        network: LocalNetwork,
        endpoint: SandboxEndpoint,
        request: EndpointRequest,
        *,
        others: Iterable[SandboxEndpoint] = (),
        announce: Callable[[SandboxEndpoint], None] = lambda _: None,
    ) -> SandboxEndpoint:
        """Give the endpoint addresses and an interface in the sandbox; return the result.

        Default routes move to the endpoint if it outranks the sandbox's `attached` endpoints.
        `on_planned` is called before the interface is created. `others` are the network's
        endpoints. A failure undoes every step.
        """
        self._provisioner.get_uplink_index(network)  # a network that isn't set up has no addresses
        before = endpoints.list_default_routes(present)
        with ExitStack() as undo:
            endpoint = self._assign_addresses(undo, network, endpoint, request)
            mac = _choose_mac(network, request, endpoint.ipv4, others)
            endpoint = replace(
                endpoint,
                interface=endpoints.choose_interface_name(present, network, request),
                mac="" if network.driver == IPVLAN else mac,  # ipvlan uses its parent's MAC
                direct=network.routed and network.leads_outside,
            )
            knows_way = endpoint.direct or endpoint.gateway or endpoint.gateway6
            if network.on_parent and network.leads_outside and not knows_way:
                endpoint = replace(endpoint, outside=True)
            if not network.on_parent:
                name = bridge.make_port_name(self._settings.veth_prefix, endpoint.id)
                endpoint = replace(endpoint, host_interface=name)
            after = endpoints.list_default_routes([*present, endpoint])
            own = {version: way for version, way in after.items() if way != before.get(version)}
            replaced = [before[version] for version in own if version in before]
            undo.callback(
                call_logging_errors,
                sandbox.set_default_routes,
                path,
                replaced,
                what="remove an egress route",
            )
            gateways = [gateway for _, gateway in own.values()]
            attachment = self._plan_attachment(network, endpoint, request, gateways)
            announce(endpoint)
            sandbox.attach(self._netlink, path, attachment)
            undo.pop_all()
        log.debug(fields("endpoint.joined", network=network.name, address=endpoint.ipv4))
        return endpoint

    def withdraw(
        self, path: Path, present: Sequence[SandboxEndpoint], endpoint: SandboxEndpoint
    ) -> None:
        """Undo an `attach`; `attached` are the remaining endpoints. Failures are logged."""
        self.unplug(path, present, endpoint)
        self._release(endpoint)

    def unplug(
        self, path: Path, present: Sequence[SandboxEndpoint], endpoint: SandboxEndpoint
    ) -> None:
        """Remove an endpoint's interface and repair the routes, but keep its addresses."""
        call_logging_errors(self._take_out, path, endpoint, what="undo an interface")
        self.repair_routes(path, endpoints.list_default_routes([*present, endpoint]), present)

    def repair_routes(
        self, path: Path, before: Mapping[int, endpoints.Route], present: Iterable[SandboxEndpoint]
    ) -> None:
        """Move default routes that changed since `before` to `attached`; log failures."""
        after = endpoints.list_default_routes(present)
        routes = [way for version, way in after.items() if way != before.get(version)]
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
        texts = [(endpoint.ipv4, endpoint.prefix), (endpoint.ipv6, endpoint.prefix6)]
        texts += [(text, _LINK_LOCAL_PREFIXES[":" in text]) for text in request.link_local]
        return sandbox.InterfacePlan(
            name=endpoint.interface,
            network=network,
            uplink=self._provisioner.get_uplink_index(network),
            host_name=endpoint.host_interface,
            mac=endpoint.mac,
            addresses=[ip_interface(f"{text}/{length}") for text, length in texts if text],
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
        """Fill in addresses and gateways; push the addresses' release on `undo`."""
        with_ipv6 = request.with_ipv6 and not is_ipv6_off(request.driver_opts)
        owner = endpoint.container_name
        for version, wanted in ((4, request.ipv4), (6, request.ipv6))[: 1 + with_ipv6]:
            text = self._addresses.take(network.id, version, wanted, owner=owner)
            if not text:
                continue
            address, _, prefix = text.partition("/")
            undo.callback(self._addresses.release, network.id, address, owner=owner)
            asks = network.leads_outside and not network.routed
            gateway = _choose_gateway(network, version) if asks else ""
            if version == 4:
                endpoint = replace(endpoint, ipv4=address, prefix=int(prefix), gateway=gateway)
            else:
                endpoint = replace(endpoint, ipv6=address, prefix6=int(prefix), gateway6=gateway)
            self._evict(address)
        return endpoint

    def _release(self, endpoint: SandboxEndpoint) -> None:
        """Release the endpoint's IP addresses to its network's pools."""
        self._addresses.release(
            endpoint.network_id, endpoint.ipv4, endpoint.ipv6, owner=endpoint.container_name
        )

    def _evict(self, address: str) -> None:
        """Delete the interface that had `address` before, if the kernel hasn't removed it yet."""
        interface = self._fading.pop(address, "")
        if interface:
            with suppress(NetlinkError):
                self._netlink.delete_link(interface)

    def detach(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Remove the endpoint's interface from a running sandbox and release its addresses."""
        self._take_out(path, endpoint)
        self._release(endpoint)

    def _take_out(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Delete the endpoint's interface from the sandbox at `path`."""
        sandbox.detach(self._netlink, path, endpoint.interface, endpoint.host_interface)

    def abandon(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Release the endpoint's addresses, before its sandbox is destroyed.

        A veth is left for the kernel to remove; a macvlan or ipvlan interface is deleted now.
        """
        if endpoint.host_interface:
            for text in filter(None, (endpoint.ipv4, endpoint.ipv6)):
                self._fading[text] = endpoint.host_interface
        else:  # two subinterfaces of one parent can't share an address, even briefly
            self._take_out(path, endpoint)
        self._release(endpoint)

    def adopt_existing(self, network: LocalNetwork, endpoint: SandboxEndpoint) -> None:
        """Reserve the addresses of an endpoint that an earlier daemon attached.

        Reconnects it to a recreated bridge. An address conflict is only logged. Raises Unavailable
        if the network is not set up.
        """
        if not network.addressed:
            return
        self._provisioner.get_uplink_index(network)
        for version, text in ((4, endpoint.ipv4), (6, endpoint.ipv6)):
            try:
                if text:
                    self._addresses.take(network.id, version, text)
            except AddressInUse:
                log.warning(fields("endpoint.address_in_use", address=text))
        self._reattach(network, endpoint)

    def _reattach(self, network: LocalNetwork, endpoint: SandboxEndpoint) -> None:
        """Reattach the endpoint's interface to its bridge, if the bridge was recreated."""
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
    """Return a MAC address that no other endpoint of the network has.

    Raises Conflict if the requested MAC is in use and may not be shared. A duplicate with our 02:42
    prefix was probably copied from `inspect`, so it is replaced instead of rejected.
    """
    asked = request.mac
    is_ours = not asked or asked.startswith("02:42:")
    if is_ours and network.driver == OVERLAY:  # other nodes derive it from the address
        return bridge.derive_mac(ipv4)
    holders = {other.mac: other.container_name for other in others}
    mac = asked or bridge.derive_mac(ipv4)
    if mac in holders and not (is_ours or request.may_share_mac):
        raise Conflict(f"container {holders[mac]} has the MAC address {mac} in {network.name}")
    if mac in holders and asked:
        log.warning(fields("endpoint.mac_in_use", mac=mac, container=holders[mac]))
    while is_ours and mac in holders:
        mac = bridge.derive_mac("")
    return mac


def _choose_gateway(network: LocalNetwork, version: int) -> str:
    for pool in network.live_pools:
        if ip_network(pool.subnet).version == version:
            chosen = pool.aux.get(DEFAULT_GATEWAY_AUX[version == 6])
            return (chosen if network.driver == BRIDGE else "") or pool.gateway
    return ""

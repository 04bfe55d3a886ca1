"""Sandboxes and endpoints of one daemon: bookkeeping joined to kernel work.

Everything runs on the networking thread, one call at a time; `service` is the async API. Networks
are stored here, but endpoints and ports are stored in the container's record and passed to
`restore` at daemon start. Kernel state (namespaces, interfaces, addresses, rules) keeps working
while the daemon is down.

Invariants: an address is in use exactly while its endpoint is in a sandbox here; every step that
can fail undoes the ones before it; `destroy` may be called at any time, any number of times.
"""

import logging
import socket
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from sampan.errors import Denied, Internal, NotFound, Unavailable
from sampan.lib.ids import random_id
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.network import endpoints
from sampan.network.bridge import sandbox
from sampan.network.bridge.attachments import EndpointDevices
from sampan.network.bridge.gwbridge import GatewayBridge
from sampan.network.bridge.provision import Provisioner
from sampan.network.dns import dns_rules
from sampan.network.dns.table import DnsView, NameTable
from sampan.network.dns.views import make_dns_view
from sampan.network.ipam import NetworkAddresses
from sampan.network.model import (
    OPTION_HOST_IP,
    OVERLAY,
    EndpointRequest,
    LocalNetwork,
    NetworkInUse,
    NetworkSettings,
    PortRequest,
    PublishedPort,
    SandboxEndpoint,
)
from sampan.network.networks import NetworkTable
from sampan.network.overlay.attacher import AddressPending
from sampan.network.overlay.ingress_filter import IngressFilter
from sampan.network.overlay.return_routes import ReturnRoutes
from sampan.network.overlay.vips import VirtualAddresses
from sampan.network.pending_endpoints import PendingEndpoints
from sampan.network.permanent import PermanentAddresses
from sampan.network.ports.publisher import PortPublisher, PortTarget

log = logging.getLogger(__name__)

NetworkObserver = Callable[[list[LocalNetwork]], None]


class Sandbox(Struct):
    """One container's networking; it has its own namespace only if `path` exists."""

    path: Path
    endpoints: dict[str, SandboxEndpoint] = field(default_factory=dict)  # by network id
    view: DnsView = field(default_factory=DnsView)
    on_networks: NetworkObserver | None = None


class EndpointNotConnected(Internal):
    def __init__(self, container_id: str, network: LocalNetwork) -> None:
        super().__init__(f"container {container_id} is not connected to network {network.name}")


class SandboxController:
    def __init__(
        self,
        *,
        settings: NetworkSettings,
        table: NetworkTable,
        provisioner: Provisioner,
        attachments: EndpointDevices,
        publisher: PortPublisher,
        names: NameTable,
        gwbridge: GatewayBridge,
        vips: VirtualAddresses,
        return_routes: ReturnRoutes,
        addresses: NetworkAddresses,
        find_host_address: Callable[[], str],
    ) -> None:
        """`find_host_address` returns "" where the bridges' own addresses are the host's."""
        self._settings = settings
        self._table = table
        self._provisioner = provisioner
        self._find_host_address = find_host_address
        self._attachments = attachments
        self._publisher = publisher
        self._names = names
        self._gwbridge = gwbridge
        self._vips = vips
        self._return_routes = return_routes
        self.ingress_filter = IngressFilter(settings.netns_root)
        self.permanent = PermanentAddresses(settings, addresses, self.list_endpoints)
        self._pending = PendingEndpoints(settings.pending_root)
        self._sandboxes: dict[str, Sandbox] = {}

    def get_dns_view(self, container_id: str) -> DnsView:
        """Return the container's DNS view; an empty one without a sandbox. Thread-safe."""
        netns = self._sandboxes.get(container_id)
        return netns.view if netns else DnsView()

    def list_endpoints(self, network_id: str) -> dict[str, SandboxEndpoint]:
        """Return the endpoints in a network, by container id."""
        return {
            container_id: netns.endpoints[network_id]
            for container_id, netns in self._sandboxes.items()
            if network_id in netns.endpoints
        }

    def remove_network(self, identifier: str) -> LocalNetwork:
        """Remove and return the network with this id, name or id prefix.

        Raises NoSuchNetwork, NetworkInUse, or Denied for a predefined network.
        """
        network = self._table.get(identifier)
        users = self.list_endpoints(network.id)
        if users and not network.predefined:
            names_by_id = {endpoint.id[:12]: endpoint.container_name for endpoint in users.values()}
            raise NetworkInUse(network, names_by_id)
        self._provisioner.remove(network)
        return network

    def remove_unused(self, identifiers: Iterable[str]) -> list[LocalNetwork]:
        """Remove and return the networks with these ids that have no containers.

        Unknown and predefined networks are skipped.
        """
        networks = [
            network for identifier in identifiers if (network := self._table.find(identifier))
        ]
        unused = [
            network
            for network in networks
            if not network.predefined and not self.list_endpoints(network.id)
        ]
        return self._provisioner.remove_many(unused)

    # --- sandboxes ---------------------------------------------------------------------------

    def create_sandbox(
        self, container_id: str, factory: namespaces.NetnsFactory | None = None
    ) -> Path:
        """Create the container's network namespace, replacing an old one; return its path."""
        path = self.get_sandbox_path(container_id)
        if container_id in self._sandboxes:
            self.destroy(container_id)
        namespaces.remove_netns(path)
        sandbox.create_sandbox(path, factory, self._settings.sysctls.items())
        self._sandboxes[container_id] = Sandbox(path)
        return path

    def destroy(self, container_id: str) -> None:
        """Release the ports, names and addresses, and remove the namespace. Idempotent."""
        netns = self._sandboxes.pop(container_id, None)
        with ExitStack() as cleanup:  # all steps run, in reverse order, even if one fails
            cleanup.callback(self._vips.forget_container, container_id)
            cleanup.callback(self.permanent.forget, container_id)
            cleanup.callback(namespaces.remove_netns, self.get_sandbox_path(container_id))
            for endpoint in netns.endpoints.values() if netns else ():
                cleanup.callback(
                    self._release_endpoint, self.get_sandbox_path(container_id), endpoint
                )
            cleanup.callback(self._publisher.withdraw, container_id)

    def _release_endpoint(self, path: Path, endpoint: SandboxEndpoint) -> None:
        """Remove the endpoint's DNS names and free its addresses, before its sandbox is removed.

        Also refreshes the network's permanent addresses.
        """
        self._names.remove(endpoint)
        self._attachments.release_before_destroy(path, endpoint)
        self.permanent.refresh(endpoint.network_id)

    def open_name_server(
        self, container_id: str, *, visible: bool, restored: bool
    ) -> tuple[socket.socket, socket.socket]:
        """Open the UDP and TCP sockets of the DNS server in the container's namespace."""
        path = self._sandboxes[container_id].path
        return dns_rules.open_name_server(path, visible=visible, restored=restored)

    def get_sandbox_path(self, container_id: str) -> Path:
        return self._settings.netns_root / container_id

    # --- endpoints ---------------------------------------------------------------------------

    def check_request(self, request: EndpointRequest) -> None:
        """Raise InvalidArgument or Denied for a request that its network can't satisfy."""
        endpoints.check_request(self._table.get(request.network_id), request)

    def join(
        self,
        container_id: str,
        container_name: str,
        request: EndpointRequest,
        *,
        record_pending: bool = False,
    ) -> SandboxEndpoint:
        """Connect the container to a network; undo everything if one step fails.

        Also registers DNS names, updates the published ports' target, and adds docker_gwbridge if
        needed. With `record_pending`, the next daemon reverts it unless `clear_pending` was called.

        Raises the errors of `check_request`, Denied if the container is already connected, and
        AddressPending for an overlay request without an address, which only the swarm can allocate.
        """
        network = self._table.get(request.network_id)
        endpoints.check_request(network, request)
        if network.driver == OVERLAY and not request.ipv4:
            raise AddressPending
        path = self.get_sandbox_path(container_id)
        netns = self._sandboxes.setdefault(container_id, Sandbox(path))
        if network.id in netns.endpoints:
            raise Denied(
                f"endpoint with name {container_name} already exists in network {network.name}"
            )
        endpoint = _make_endpoint(network, container_id, container_name, request)
        attached = list(netns.endpoints.values())
        on_planned = (
            partial(self._pending.record, container_id) if record_pending else lambda _: None
        )
        with ExitStack() as undo:
            if network.has_interfaces:
                others = self.list_endpoints(network.id).values()
                endpoint = self._attachments.attach(
                    netns.path,
                    attached,
                    network,
                    endpoint,
                    request,
                    others=others,
                    on_planned=on_planned,
                )
                undo.callback(self._attachments.undo_attach, netns.path, attached, endpoint)
            undo.callback(self._unregister_endpoint, netns, endpoint)
            if network.driver == OVERLAY:
                undo.callback(self._vips.leave, container_id, netns.path, network.id)
                self._vips.join(container_id, netns.path, network.id)
                self._return_routes.write_sandbox(container_id, endpoint)
                self.ingress_filter.join(container_id, endpoint)
            self._register_endpoint(container_id, netns, endpoint)
            self._sync_gwbridge_endpoint(container_id, netns)
            self.permanent.refresh(network.id)
            undo.pop_all()
        return endpoint

    def _sync_gwbridge_endpoint(self, container_id: str, netns: Sandbox) -> None:
        """Join docker_gwbridge if an overlay needs a gateway; leave it if no overlay needs one."""
        attached = list(netns.endpoints.values())
        gw_endpoint = self._gwbridge.find(attached)
        is_needed = self._gwbridge.is_needed(attached)
        if is_needed and endpoints.find_gateway_endpoint(attached) is None:
            gw_endpoint = self._gwbridge.attach(container_id, netns.path, attached)
            self._register_endpoint(container_id, netns, gw_endpoint)
        elif gw_endpoint and not is_needed:
            self._remove_endpoint(container_id, netns, gw_endpoint)

    def _unregister_endpoint(self, netns: Sandbox, endpoint: SandboxEndpoint) -> None:
        """Drop the endpoint from the sandbox's record, its DNS view and the DNS names."""
        netns.endpoints.pop(endpoint.network_id, None)
        self._names.remove(endpoint)
        self._refresh_view(netns)

    def _register_endpoint(
        self, container_id: str, netns: Sandbox, endpoint: SandboxEndpoint
    ) -> None:
        """Record an attached endpoint, register its DNS names and refresh the sandbox's DNS view.

        Published ports keep their target address, and get one for each IP version that has none.
        """
        netns.endpoints[endpoint.network_id] = endpoint
        if endpoint.dns_names:
            self._names.add(endpoint)
        self._refresh_view(netns)
        current = self._publisher.get_target(container_id)
        preferred = self._choose_ports_target(netns)
        target = PortTarget(current.ipv4 or preferred.ipv4, current.ipv6 or preferred.ipv6)
        self._publisher.redirect(container_id, target)

    def record_pending_leave(self, container_id: str, network_id: str) -> None:
        """Record on disk that the endpoint, if any, is being removed; the next daemon finishes."""
        netns = self._sandboxes.get(container_id)
        if netns is not None and network_id in netns.endpoints:
            self._pending.record(container_id, netns.endpoints[network_id])

    def clear_pending(self, container_id: str) -> None:
        """Delete the pending-endpoint record; call it once the container's record is up to date."""
        self._pending.clear(container_id)

    def leave(self, container_id: str, network_id: str) -> SandboxEndpoint:
        """Disconnect the container from a network; return the endpoint.

        Raises EndpointNotConnected. Moves its ports and default routes to the remaining endpoints,
        updates virtual addresses and docker_gwbridge, and clears the pending-endpoint record.
        """
        network = self._table.get(network_id)
        netns = self._sandboxes.get(container_id)
        if netns is None or network.id not in netns.endpoints:
            raise EndpointNotConnected(container_id, network)
        endpoint = netns.endpoints[network.id]
        self._remove_endpoint(container_id, netns, endpoint)
        if network.driver == OVERLAY:
            self._vips.leave(container_id, netns.path, network.id)
        self.permanent.leave(container_id, network.id)
        self._sync_gwbridge_endpoint(container_id, netns)
        self.clear_pending(container_id)
        return endpoint

    def _remove_endpoint(
        self, container_id: str, netns: Sandbox, endpoint: SandboxEndpoint
    ) -> None:
        """Delete an endpoint's interface, addresses and names; move its ports and routes."""
        before = endpoints.list_default_routes(netns.endpoints.values())
        self._unregister_endpoint(netns, endpoint)
        current = set(self._publisher.get_target(container_id)) - {""}
        if current & {endpoint.ipv4, endpoint.ipv6}:
            self._publisher.redirect(container_id, self._choose_ports_target(netns))
        self._attachments.detach(netns.path, endpoint)
        self._attachments.repair_routes(netns.path, before, netns.endpoints.values())

    def _choose_ports_target(self, netns: Sandbox) -> PortTarget:
        """Return the container's bridge addresses that have its default routes; "" without one."""
        gateways = endpoints.choose_gateways(netns.endpoints.values())
        v4, v6 = (
            gateway if gateway and gateway.host_interface else None
            for gateway in map(gateways.get, (4, 6))
        )
        return PortTarget(v4.ipv4 if v4 else "", v6.ipv6 if v6 else "")

    def _refresh_view(self, netns: Sandbox) -> None:
        """Recompute what the sandbox's resolver sees, and notify the observer of its networks."""
        attached = list(netns.endpoints.values())
        netns.view = make_dns_view(attached, self._table.get, self._find_host_address)
        if netns.on_networks:
            netns.on_networks(list(map(self._table.get, netns.endpoints)))

    def watch_networks(self, container_id: str, observer: NetworkObserver) -> None:
        """Pass the sandbox's networks to `observer`, now and after each change."""
        netns = self._sandboxes[container_id]
        observer(list(map(self._table.get, netns.endpoints)))
        netns.on_networks = observer

    def rename(self, container_id: str, name: str) -> None:
        """Rename the container in DNS and in its endpoints, if any, except docker_gwbridge's."""
        netns = self._sandboxes.get(container_id)
        if netns is None:
            return
        gw_endpoint = self._gwbridge.find(netns.endpoints.values())
        for network_id, endpoint in netns.endpoints.items():
            if endpoint is gw_endpoint:
                continue
            netns.endpoints[network_id] = renamed = endpoints.rename(endpoint, name)
            if renamed.dns_names:
                self._names.add(renamed)

    # --- ports -------------------------------------------------------------------------------

    def publish(
        self, container_id: str, requests: Sequence[PortRequest]
    ) -> tuple[PublishedPort, ...]:
        """Publish ports to the container's bridge addresses; return () if no bridge has egress."""
        netns = self._sandboxes[container_id]
        if not any(target := self._choose_ports_target(netns)):
            return ()
        return self._publisher.publish(container_id, target, requests, self._get_host_ip(netns))

    def _get_host_ip(self, netns: Sandbox) -> str:
        """Return the default host IP for published ports, from the gateway network or daemon."""
        gateway_endpoint = endpoints.find_gateway_endpoint(netns.endpoints.values())
        options = self._table.get(gateway_endpoint.network_id).options if gateway_endpoint else {}
        return options.get(OPTION_HOST_IP) or self._settings.host_ip

    def transfer(
        self,
        source: str,
        successor: str,
        changed: Mapping[str, SandboxEndpoint],
        requests: Sequence[PortRequest],
    ) -> tuple[PublishedPort, ...]:
        """Move published ports from `source` to `successor`, and return the successor's ports.

        Also replaces the endpoints of both containers with those in `changed` (by endpoint id),
        which updates their names and virtual addresses. Returns () and moves no ports if the
        successor has no bridge with egress.
        """
        netns = self._sandboxes[successor]
        ports = tuple[PublishedPort, ...]()
        if any(target := self._choose_ports_target(netns)):
            host_ip = self._get_host_ip(netns)
            ports = self._publisher.transfer(source, successor, target, requests, host_ip)
        for affected in filter(
            None, (netns, self._sandboxes.get(source))
        ):  # the new container first, so that names resolve throughout
            for network_id, endpoint in affected.endpoints.items():
                affected.endpoints[network_id] = endpoint = changed.get(endpoint.id, endpoint)
                if endpoint.dns_names:
                    self._names.add(endpoint)
        for network_id, endpoint in netns.endpoints.items():
            if endpoint.virtual or endpoint.virtual6:
                self.permanent.enable(network_id)
            self.permanent.refresh(network_id)
        return ports

    # --- after a restart ---------------------------------------------------------------------

    def restore(
        self, container_id: str, restored: Sequence[SandboxEndpoint], ports: Sequence[PublishedPort]
    ) -> None:
        """Re-register a running container.

        Raises NotFound if its namespace is gone. A network that is gone, or couldn't be set up, is
        skipped. Also undoes a pending endpoint, and restores the docker_gwbridge endpoint and
        published ports.
        """
        path = self.get_sandbox_path(container_id)
        if any(saved.interface for saved in restored) and not namespaces.is_netns(path):
            raise NotFound(f"the network sandbox of container {container_id} no longer exists")
        netns = self._sandboxes[container_id] = Sandbox(path)
        for endpoint in restored:
            with suppress(NotFound, Unavailable):
                network = self._table.get(endpoint.network_id)
                self._attachments.adopt_existing(network, endpoint)
                self._register_endpoint(container_id, netns, endpoint)
                if network.driver == OVERLAY:
                    self._vips.adopt_existing(container_id, path, network.id)
        undone = self._undo_pending(container_id, netns)
        if (undone and undone.driver == OVERLAY) or self._gwbridge.is_needed(
            netns.endpoints.values()
        ):
            self._restore_gwbridge_endpoint(container_id, netns)
        self._publisher.restore(container_id, self._choose_ports_target(netns), ports)

    def _undo_pending(self, container_id: str, netns: Sandbox) -> SandboxEndpoint | None:
        """Remove and return an endpoint that a killed daemon left pending."""
        endpoint = self._pending.find(container_id)
        attached = list(netns.endpoints.values())
        if endpoint is None or any(
            endpoint.id == other.id or endpoint.interface == other.interface for other in attached
        ):
            return None
        log.info(fields("endpoint.undone", container=container_id, network=endpoint.network_name))
        self._attachments.unplug(netns.path, attached, endpoint)
        return endpoint

    def _restore_gwbridge_endpoint(self, container_id: str, netns: Sandbox) -> None:
        """Adopt the sandbox's endpoint in docker_gwbridge, or create one if it is needed."""
        gw_endpoint = self._gwbridge.adopt_existing(container_id, netns.path)
        if gw_endpoint:
            self._register_endpoint(container_id, netns, gw_endpoint)
        self._sync_gwbridge_endpoint(container_id, netns)

    def remove_orphans(self) -> None:
        """Remove the namespaces of containers that exited while the daemon was down.

        Also clears pending endpoints and corrects the rules for virtual addresses.
        """
        self._pending.clear_all()
        self.permanent.resume()
        for path in self._settings.netns_root.iterdir():
            if path.name not in self._sandboxes:
                log.info(fields("sandbox.stray_dropped", container=path.name))
                namespaces.remove_netns(path)


def _make_endpoint(
    network: LocalNetwork, container_id: str, container_name: str, request: EndpointRequest
) -> SandboxEndpoint:
    """Return a new endpoint with its names, before it has an interface or addresses."""
    return SandboxEndpoint(
        id=random_id(),
        network_id=network.id,
        network_name=network.name,
        aliases=request.aliases,
        dns_names=endpoints.list_dns_names(
            network, container_id, container_name, request.aliases, request.hostname
        ),
        links=request.links,
        gw_priority=request.gw_priority,
        container_name=container_name,
        driver=network.driver,
    )

"""Networking for the rest of the daemon: async calls, one networking thread behind them.

A sandbox is created, joined to its networks and published *before* the container's process
exists; the process is then started in the namespace that `create_sandbox` returned. Nothing in
the data path needs the daemon: when it dies, containers keep addresses, ports and each other;
only name resolution and the reservation of host ports pause until `restore`.

At daemon start, call `start`, then `restore` for every running container, then `finish_restore`.
Until then, none of the previous daemon's firewall rules is removed.

The thread is dedicated, so that a pool busy with archives never delays networking, and so that the
thread that switches namespaces does nothing else. A cancelled caller waits until its call has
finished.
"""

import logging
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, TypeVar

from msgspec.structs import replace

from sampan.errors import AlreadyExists, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.linux.namespaces import NetnsFactory
from sampan.linux.net.tcp_counters import TcpCounters, read_tcp_counters
from sampan.network.bridge.sandbox import NewSandbox, open_socket
from sampan.network.dns.resolvers import DnsSockets, Resolvers, ResolverSettings, ShareAnswer
from sampan.network.dns.table import NameTable
from sampan.network.egress.sandboxes import RestrictedSandboxes
from sampan.network.endpoints import list_container_names
from sampan.network.model import (
    BRIDGE,
    EndpointRequest,
    LocalNetwork,
    NetworkSettings,
    NetworkSpec,
    NoSuchNetwork,
    PortRequest,
    PublishedPort,
    SandboxEndpoint,
)
from sampan.network.networks import NetworkDocuments, NetworkTable
from sampan.network.overlay.applier import Applier
from sampan.network.overlay.attacher import OverlayAttacher
from sampan.network.overlay.model import Topology
from sampan.network.parts import NetworkParts, open_parts
from sampan.network.ports.relays import RelayListeners, Relays
from sampan.network.ports.ruleset import LinkRule
from sampan.network.templates import apply_template, check_unused, plan_template

if TYPE_CHECKING:
    from sampan.network.rootless.boundary import RootlessNamespaces

log = logging.getLogger(__name__)

Result = TypeVar("Result")


def _open_rootless_namespaces(netns: Path) -> "RootlessNamespaces":
    from sampan.network.rootless.boundary import RootlessNamespaces  # few engines need it

    return RootlessNamespaces(netns)


class NodeNetworking:
    def __init__(
        self,
        *,
        documents: NetworkDocuments,
        settings: NetworkSettings,
        share: ShareAnswer | None = None,
    ) -> None:
        self._settings = settings
        self._table = NetworkTable(documents)
        self._names = NameTable()
        self._thread = Workers(1, "network")
        self._rootless = (
            _open_rootless_namespaces(settings.rootless_netns) if settings.rootless_netns else None
        )
        open_sandbox_socket = self._rootless.open_socket if self._rootless else open_socket
        self.resolvers = Resolvers(self._names, self._call, open_sandbox_socket, share)
        self._relays = Relays(self._open_relay_listeners, relays_ipv4=not settings.rules)
        self._started = False
        self.warnings: tuple[str, ...] = ()  # for /info
        self.attacher: OverlayAttacher | None = None  # set while the node is in a swarm

    async def _call(
        self, function: Callable[..., Result], *args: object, **kwargs: object
    ) -> Result:
        """Run the function on the networking thread, and return its result."""
        return await self._thread.run(function, *args, **kwargs)

    # --- lifecycle ---------------------------------------------------------------------------

    async def start(self) -> None:
        """Create the predefined networks, set up all bridges and write the firewall's table.

        After a failure, `close` must still be called to clean up the partial state.
        """
        self._parts = parts = await self._call(self._open)
        self._controller = parts.controller
        self._overlays = parts.overlays
        self._link_rules = parts.link_rules
        self._applier = Applier(
            call=self._call, overlays=parts.overlays, mesh=parts.mesh, relays=self._relays
        )
        host = self._rootless.host if self._rootless else parts.netlink
        self.egress = RestrictedSandboxes(
            parts.controller, self.resolvers, self._call, host, self._settings.dns
        )
        self._started = True
        await self._call(parts.start)
        parts.repairer.start()

    def _open(self) -> NetworkParts:
        """Create the parts; a rootless engine first enters its namespace and awaits the keeper.

        Missing egress is logged and added to `warnings`.
        """
        if self._rootless:
            self._rootless.enter()
            if problem := self._rootless.ports.wait_for_keeper():
                self.warnings = (f"WARNING: Containers can't reach other machines: {problem}",)
                log.warning(fields("network.no_way_out", reason=problem))
        return open_parts(self._settings, self._table, self._names, self._call, self._rootless)

    @property
    def has_mesh_ports(self) -> bool:
        """Return whether the routing mesh publishes a service's port on this node."""
        return self._started and self._parts.mesh.has_ports

    @property
    def route_failure(self) -> str:
        return self._parts.mesh.route_failure if self._started else ""

    async def close(self, *, remove: bool = False) -> None:
        """Stop DNS, relays and the thread. Bridges and rules keep working unless `remove`."""
        if self._rootless:
            await self._call(self._rootless.close, stop_keeper=remove)
        if self._started:
            self._started = False
            await self._parts.repairer.aclose()
            await self._relays.aclose()
            await self.resolvers.aclose()
            await self.egress.aclose()
            await self._call(self._parts.close, remove=remove)
        self._thread.close()

    # --- networks ----------------------------------------------------------------------------

    async def list(self) -> list[LocalNetwork]:
        return self._table.all()

    async def get(self, identifier: str) -> LocalNetwork:
        """Return a network by id, name or id prefix. Raises NoSuchNetwork, or Conflict."""
        return self._table.get(identifier)

    def get_default_options(self, driver: str) -> Mapping[str, str]:
        """Return the options that the daemon's settings give to a new network of this driver."""
        return self._settings.default_options.get(driver, {})

    async def create(self, spec: NetworkSpec) -> LocalNetwork:
        """Store a new network and, unless it is config-only, set it up in the kernel.

        Raises AlreadyExists if the name is in use, and the errors of `plan_network`.
        """
        return await self._call(self._create, spec)

    def _create(self, spec: NetworkSpec) -> LocalNetwork:
        """Store a config-only network, or create a real one, applying any `config_from`."""
        if spec.config_only:
            if self._table.find_by_name(spec.name):
                raise AlreadyExists(f"network with name {spec.name} already exists")
            template = plan_template(spec, created_ns=now_ns())
            self._table.put(template)
            return template
        if spec.config_from:
            spec = apply_template(spec, self._table.find_by_name(spec.config_from))
        return self._parts.provisioner.create(spec)

    async def list_warnings(self, network: LocalNetwork) -> Sequence[str]:
        """Return a warning for each subnet of a bridge that another interface of the host has."""
        return await self._call(self._parts.provisioner.list_warnings, network)

    async def remove(self, identifier: str) -> LocalNetwork:
        """Remove and return the network with this id, name or id prefix.

        Raises NoSuchNetwork, or Denied if the network is predefined or in use.
        """
        return await self._call(self._remove, identifier)

    def _remove(self, identifier: str) -> LocalNetwork:
        """Remove and return a network; raise Denied for a config-only one that others use."""
        network = self._table.get(identifier)
        if not network.config_only:
            return self._controller.remove_network(identifier)
        check_unused(network, self._table.all())
        self._table.remove(network)
        return network

    async def remove_unused(self, identifiers: Sequence[str]) -> Sequence[LocalNetwork]:
        """Remove those of the networks in which no container runs, and return them."""
        return await self._call(self._controller.remove_unused, identifiers)

    async def list_endpoints(self, network_id: str) -> dict[str, SandboxEndpoint]:
        """Return the endpoints in a network, by container id."""
        return await self._call(self._controller.list_endpoints, network_id)

    async def count_addresses(self, network_id: str) -> dict[str, tuple[int, int]]:
        """Return the numbers of used and of free addresses, by subnet."""
        return await self._call(self._parts.addresses.count_addresses, network_id)

    def list_host_gateways(self) -> tuple[str, ...]:
        """Return the host's addresses for containers of the default network, IPv4 first.

        Precedence: `host_gateway_ips`, a rootless engine's host address, the default bridge's
        gateways.
        """
        if self._settings.host_gateway_ips:
            return self._settings.host_gateway_ips
        if self._rootless and (address := self._rootless.find_host_address()):
            return (address,)  # the bridges aren't the host's
        network = self._table.find_by_name(BRIDGE)
        return (
            tuple(pool.gateway for pool in network.enabled_pools if pool.gateway) if network else ()
        )

    # --- sandboxes ---------------------------------------------------------------------------

    async def create_sandbox(
        self,
        container_id: str,
        *,
        dns: Sequence[str] = (),
        iptables_visible: bool = False,
        factory: NetnsFactory | None = None,
    ) -> Path:
        """Create a network namespace with loopback (see NewSandbox), and return its path."""
        await self._reset_resolver(container_id, NewSandbox(dns, iptables_visible, factory))
        return await self._call(self._controller.create_sandbox, container_id, factory)

    async def _reset_resolver(self, container_id: str, sandbox: NewSandbox) -> None:
        """Stop the container's old DNS server, and store the settings for its next one.

        Without its own servers, the container uses the daemon's.
        """
        await self.resolvers.stop(container_id)
        servers = tuple(sandbox.dns) or self._settings.dns.servers
        self.resolvers.configure(
            container_id, ResolverSettings(servers, visible=sandbox.iptables_visible)
        )

    def get_sandbox_path(self, container_id: str) -> Path:
        """Return the path at which the container's network namespace is, or will be, mounted."""
        return self._settings.netns_root / container_id

    async def read_tcp_counters(self, container_id: str) -> TcpCounters | None:
        return await self._call(read_tcp_counters, self.get_sandbox_path(container_id))

    async def destroy_sandbox(self, container_id: str) -> None:
        """Remove the container's resolver, relays, links, ports, addresses and namespace.

        Also notifies the overlay attacher, and removes unused overlays that the swarm has dropped.
        """
        await self.resolvers.forget(container_id)
        await self.egress.release(container_id)
        await self._relays.stop(container_id)
        await self._call(self._destroy_sandbox, container_id)
        if self.attacher:
            self.attacher.notify_left(container_id)

    def _destroy_sandbox(self, container_id: str) -> None:
        """Remove the container's link rules, then its sandbox even if that fails."""
        try:
            self._link_rules.forget(container_id)
        finally:
            self._overlays.destroy_sandbox(container_id)

    @property
    def needs_link_rules(self) -> bool:
        """True if containers of the default bridge reach each other only through links."""
        return not self._settings.icc

    async def allow_link(self, source: str, target: str, rules: Sequence[LinkRule]) -> None:
        """Open these ports until one of the two containers exits or leaves the bridge."""
        await self._call(self._link_rules.allow, source, target, rules)

    async def check_request(self, request: EndpointRequest) -> None:
        """Validate a request, raising the same validation errors as `join`."""
        self._controller.check_request(request)

    async def join(
        self,
        container_id: str,
        container_name: str,
        request: EndpointRequest,
        *,
        is_running: bool = False,
        sandbox: NewSandbox | None = None,
    ) -> SandboxEndpoint:
        """Connect a container to a network, first creating its `sandbox` if one is given.

        Requests an overlay address from the swarm and starts the container's DNS server, if needed.
        Returns the endpoint; a failure disconnects again. For a running container, call
        `clear_pending` or `leave` afterwards.
        """
        if sandbox is not None:
            await self._reset_resolver(container_id, sandbox)
        request = await self._assign_swarm_addresses(container_id, container_name, request)
        dns_settings = self.resolvers.find_pending_settings(container_id)

        def join() -> tuple[SandboxEndpoint, DnsSockets | None]:
            """Do all work in one call, since each switch to the networking thread takes time."""
            if sandbox is not None:
                self._controller.create_sandbox(container_id, sandbox.factory)
            endpoint = self._controller.join(
                container_id, container_name, request, record_pending=is_running
            )
            if dns_settings is None or not endpoint.dns_names:
                return endpoint, None
            try:
                return endpoint, self._controller.open_name_server(
                    container_id, visible=dns_settings.visible, restored=dns_settings.restored
                )
            except BaseException:
                self._controller.leave(container_id, endpoint.network_id)
                raise

        endpoint, sockets = await self._call(join)
        if sockets is not None:
            try:
                await self.resolvers.start(self._controller, container_id, sockets)
            except BaseException:
                await self._call(self._controller.leave, container_id, endpoint.network_id)
                raise
        return endpoint

    async def clear_pending(self, container_id: str) -> None:
        """Confirm that the container's record has the result of its last `join`."""
        await self._call(self._controller.clear_pending, container_id)

    async def record_pending_leave(self, container_id: str, network_id: str) -> None:
        """Record on disk that a `leave` follows, before the container's record changes."""
        await self._call(self._controller.record_pending_leave, container_id, network_id)

    async def leave(self, container_id: str, network_id: str) -> SandboxEndpoint:
        """Disconnect the container, notify the overlay attacher, and return the endpoint.

        Leaving the default bridge also removes link rules. Raises EndpointNotConnected.
        """
        endpoint = await self._call(self._overlays.leave, container_id, network_id)
        if endpoint.network_name == BRIDGE:
            await self._call(self._link_rules.forget, container_id)
        if self.attacher:
            self.attacher.notify_left(container_id)
        return endpoint

    async def _assign_swarm_addresses(
        self, container_id: str, name: str, request: EndpointRequest
    ) -> EndpointRequest:
        """Return the request with addresses from the swarm, if it names a swarm network.

        Raises Unsupported if it specifies its own addresses, and the errors of the attacher.
        """
        if self.attacher is None or not await self._call(
            self._overlays.needs_swarm_address, request
        ):
            return request
        if request.ipv4 or request.ipv6:
            raise Unsupported("addresses in swarm networks are assigned by the swarm")
        names = list_container_names(container_id, name, request.aliases, request.hostname)
        assigned = await self.attacher.attach(request.network_id, container_id, names)
        return replace(
            request, network_id=assigned.network_id, ipv4=assigned.address, ipv6=assigned.address6
        )

    async def is_address_assigned(self, network_id: str, address: str) -> bool:
        """Return whether the swarm has assigned this address of the network to this node."""
        request = EndpointRequest(network_id, ipv4=address)
        return not await self._call(self._overlays.needs_swarm_address, request)

    async def get_or_attach(
        self, identifier: str, container_id: str, name: str, aliases: Sequence[str] = ()
    ) -> LocalNetwork:
        """Return a network for a container to join.

        If the network is unknown on this node, the container is attached to it through the swarm
        first. Raises NoSuchNetwork, Denied or AddressPending.
        """
        try:
            return await self.get(identifier)
        except NoSuchNetwork:
            request = EndpointRequest(identifier, aliases=tuple(aliases))
            await self._assign_swarm_addresses(container_id, name, request)
            return await self.get(identifier)

    async def rename(self, container_id: str, name: str) -> None:
        await self._call(self._controller.rename, container_id, name)

    async def publish(
        self, container_id: str, requests: Sequence[PortRequest]
    ) -> tuple[PublishedPort, ...]:
        """Publish all of the ports or none, start their relays, and return the new ports.

        If a relay fails to start, all of the container's ports are withdrawn.
        """
        ports = await self._call(self._controller.publish, container_id, requests)
        try:
            await self._relays.ensure(container_id, ports)
        except BaseException:
            await self.unpublish(container_id)
            raise
        return ports

    async def transfer(
        self,
        source: str,
        successor: str,
        changed: Mapping[str, SandboxEndpoint],
        requests: Sequence[PortRequest],
    ) -> tuple[PublishedPort, ...]:
        """Send new connections to `successor` instead of `source`; return the successor's ports.

        Moves published ports and relays, and replaces the endpoints in `changed` (by id).
        """
        ports = await self._call(self._controller.transfer, source, successor, changed, requests)
        await self._relays.stop_accepting(source)
        await self._relays.ensure(successor, ports)
        return ports

    async def unpublish(self, container_id: str) -> None:
        """Stop the container's relays, and withdraw all of its published ports."""
        await self._relays.stop(container_id)
        await self._call(self._parts.publisher.withdraw, container_id)

    # --- after a restart of the daemon -------------------------------------------------------

    async def restore(
        self,
        container_id: str,
        endpoints: Sequence[SandboxEndpoint],
        ports: Sequence[PublishedPort],
        *,
        dns: Sequence[str] = (),
        iptables_visible: bool = False,
    ) -> None:
        """Re-register a running container.

        Raises NotFound if its namespace is gone. Its relays start now, and its DNS server in
        `finish_restore`.
        """
        await self._call(self._controller.restore, container_id, endpoints, ports)
        servers = tuple(dns) or self._settings.dns.servers
        dns_settings = ResolverSettings(servers, visible=iptables_visible, restored=True)
        self.resolvers.configure(container_id, dns_settings)
        self.resolvers.postponed[container_id] = endpoints
        await self._relays.ensure(container_id, ports)

    async def finish_restore(self) -> None:
        """Apply the stored topology, start DNS, and remove orphaned namespaces, rules and ports."""
        await self._applier.resume()
        await self.resolvers.start_postponed(self._controller)
        await self._call(self._controller.remove_orphans)
        await self._call(self._parts.firewall.finish_restore)
        if self._rootless:
            await self._call(self._rootless.ports.release_orphans)

    # --- the swarm's networks ----------------------------------------------------------------

    async def apply(self, topology: Topology, *, force: bool = False) -> Sequence[str]:
        """Reconcile overlay networks, their names, addresses and the mesh with the topology.

        Returns the failures, which the next call retries; the other steps still run. With `force`,
        unchanged parts are also checked against the kernel.
        """
        return await self._applier.apply(topology, force=force)

    async def run_deferred(self) -> None:
        """Write large overlay networks' postponed rules when they are due, until cancelled."""
        await self._applier.run_deferred()

    async def ensure_encryption_key(self) -> str:
        """Return this node's WireGuard public key, created if needed; "" without WireGuard."""
        return await self._call(self._overlays.ensure_public_key)

    async def watch_nodes(self) -> None:
        """Probe the swarm's other nodes and route around unreachable ones, until cancelled."""
        await self._applier.watch_nodes()

    async def _open_relay_listeners(self, container_id: str) -> RelayListeners:
        """Return the container's ports to be relayed, and a function that picks their target."""
        target = partial(self._parts.publisher.choose_relay_target, container_id)
        return await self._call(self._parts.publisher.open_relay_listeners, container_id), target

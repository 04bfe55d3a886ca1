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

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import AlreadyExists, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.linux.namespaces import NetnsFactory
from sampan.network.bridge.sandbox import open_socket
from sampan.network.dns.resolvers import Resolvers, ResolverSettings, ShareAnswer, Sockets
from sampan.network.dns.table import NameTable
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
from sampan.network.ports.relays import Doors, Relays
from sampan.network.ports.ruleset import LinkRule
from sampan.network.templates import check_unused, fill_in, plan_template

if TYPE_CHECKING:
    from sampan.network.rootless.boundary import Boundary

log = logging.getLogger(__name__)

Result = TypeVar("Result")


class NewSandbox(Struct, frozen=True):
    """The options for a new network namespace; `dns` are the container's own servers.

    With `sees_rules`, programs in it can see Docker's DNS rules. `make` creates the namespace if a
    user namespace other than the host's must own it.
    """

    dns: Sequence[str] = ()
    sees_rules: bool = False
    make: NetnsFactory | None = None


def _open_boundary(netns: Path) -> "Boundary":
    from sampan.network.rootless.boundary import Boundary  # few engines need it

    return Boundary(netns)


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
        self._boundary = _open_boundary(settings.own_netns) if settings.own_netns else None
        open_in = self._boundary.open_socket if self._boundary else open_socket
        self._resolvers = Resolvers(self._names, self._call, open_in, share)
        self._relays = Relays(self._open_doors, everywhere=not settings.rules)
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
        self._linking = parts.linking
        self._applier = Applier(
            call=self._call, overlays=parts.overlays, mesh=parts.mesh, relays=self._relays
        )
        self._started = True
        await self._call(parts.bring_up)
        parts.repairs.start()

    def _open(self) -> NetworkParts:
        if self._boundary:
            self._boundary.enter()
            if problem := self._boundary.ports.await_keeper():
                self.warnings = (f"WARNING: Containers can't reach other machines: {problem}",)
                log.warning(fields("network.no_way_out", reason=problem))
        return open_parts(self._settings, self._table, self._names, self._call, self._boundary)

    async def close(self, *, remove: bool = False) -> None:
        """Stop DNS, relays and the thread. Bridges and rules keep working unless `remove`."""
        if self._boundary:
            await self._call(self._boundary.close, end=remove)
        if self._started:
            self._started = False
            await self._parts.repairs.aclose()
            await self._relays.aclose()
            await self._resolvers.aclose()
            await self._call(self._parts.shut, remove=remove)
        self._thread.close()

    # --- networks ----------------------------------------------------------------------------

    async def list(self) -> list[LocalNetwork]:
        return self._table.all()

    async def get(self, text: str) -> LocalNetwork:
        """Return a network by id, name or id prefix. Raises NoSuchNetwork, or Conflict."""
        return self._table.get(text)

    def default_options(self, driver: str) -> Mapping[str, str]:
        """Return the options that the daemon's settings give to a new network of this driver."""
        return self._settings.default_options.get(driver, {})

    async def create(self, spec: NetworkSpec) -> LocalNetwork:
        """Store a new network and, unless it is config-only, set it up in the kernel.

        Raises AlreadyExists if the name is in use, and the errors of `plan_network`.
        """
        return await self._call(self._create, spec)

    def _create(self, spec: NetworkSpec) -> LocalNetwork:
        if spec.config_only:
            if self._table.find_name(spec.name):
                raise AlreadyExists(f"network with name {spec.name} already exists")
            template = plan_template(spec, created_ns=now_ns())
            self._table.put(template)
            return template
        if spec.config_from:
            spec = fill_in(spec, self._table.find_name(spec.config_from))
        return self._parts.provisioner.create(spec)

    async def list_warnings(self, network: LocalNetwork) -> Sequence[str]:
        """Return a warning for each subnet of a bridge that another interface of the host has."""
        return await self._call(self._parts.provisioner.list_warnings, network)

    async def remove(self, text: str) -> LocalNetwork:
        """Remove and return the network with this id, name or id prefix.

        Raises NoSuchNetwork, or Denied if the network is predefined or in use.
        """
        return await self._call(self._remove, text)

    def _remove(self, text: str) -> LocalNetwork:
        network = self._table.get(text)
        if not network.config_only:
            return self._controller.remove_network(text)
        check_unused(network, self._table.all())
        self._table.remove(network)
        return network

    async def remove_unused(self, identifiers: Sequence[str]) -> Sequence[LocalNetwork]:
        """Remove those of the networks in which no container runs, and return them."""
        return await self._call(self._controller.remove_unused, identifiers)

    async def containers_on(self, network_id: str) -> dict[str, SandboxEndpoint]:
        """Return the endpoints in a network, by container id."""
        return await self._call(self._controller.containers_on, network_id)

    async def count_addresses(self, network_id: str) -> dict[str, tuple[int, int]]:
        """Return the numbers of used and of free addresses, by subnet."""
        return await self._call(self._parts.addresses.count_addresses, network_id)

    def host_gateways(self) -> tuple[str, ...]:
        """Return the host's addresses for containers of the default network, IPv4 first."""
        if self._settings.host_gateway_ips:
            return self._settings.host_gateway_ips
        if self._boundary and (address := self._boundary.find_host_address()):
            return (address,)  # the bridges aren't the host's
        network = self._table.find_name(BRIDGE)
        return tuple(pool.gateway for pool in network.live_pools if pool.gateway) if network else ()

    # --- sandboxes ---------------------------------------------------------------------------

    async def create_sandbox(
        self,
        container_id: str,
        *,
        dns: Sequence[str] = (),
        sees_rules: bool = False,
        make: NetnsFactory | None = None,
    ) -> Path:
        """Create a network namespace with loopback (see NewSandbox), and return its path."""
        await self._expect(container_id, NewSandbox(dns, sees_rules, make))
        return await self._call(self._controller.create_sandbox, container_id, make)

    async def _expect(self, container_id: str, sandbox: NewSandbox) -> None:
        """Stop the container's old DNS server, and store the settings for its next one."""
        await self._resolvers.stop(container_id)
        servers = tuple(sandbox.dns) or self._settings.names.servers
        self._resolvers.expect(container_id, ResolverSettings(servers, visible=sandbox.sees_rules))

    def sandbox_path(self, container_id: str) -> Path:
        """Return the path at which the container's network namespace is, or will be, mounted."""
        return self._settings.netns_root / container_id

    async def destroy_sandbox(self, container_id: str) -> None:
        """Remove the container's resolver, relays, links, ports, addresses and namespace.

        Also notifies the overlay attacher, and removes unused overlays that the swarm has dropped.
        """
        await self._resolvers.forget(container_id)
        await self._relays.stop(container_id)
        await self._call(self._destroy_sandbox, container_id)
        if self.attacher:
            self.attacher.notify_left(container_id)

    def _destroy_sandbox(self, container_id: str) -> None:
        try:
            self._linking.forget(container_id)
        finally:
            self._overlays.destroy_sandbox(container_id)

    @property
    def needs_link_rules(self) -> bool:
        """True if containers of the default bridge reach each other only through links."""
        return not self._settings.icc

    async def allow_link(self, source: str, target: str, rules: Sequence[LinkRule]) -> None:
        """Open these ports until one of the two containers exits or leaves the bridge."""
        await self._call(self._linking.allow, source, target, rules)

    async def check(self, request: EndpointRequest) -> None:
        """Validate a request, raising the same validation errors as `join`."""
        self._controller.check(request)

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
        For a running container, call `clear_pending` or `leave` afterwards.
        """
        if sandbox is not None:
            await self._expect(container_id, sandbox)
        request = await self._ask_swarm(container_id, container_name, request)
        lacking = self._resolvers.find_pending_settings(container_id)

        def join() -> tuple[SandboxEndpoint, Sockets | None]:
            """Do all work of the networking thread in one call, since each thread switch takes
            time.
            """
            if sandbox is not None:
                self._controller.create_sandbox(container_id, sandbox.make)
            endpoint = self._controller.join(
                container_id, container_name, request, is_noted=is_running
            )
            if lacking is None or not endpoint.dns_names:
                return endpoint, None
            try:
                return endpoint, self._controller.open_name_server(
                    container_id, visible=lacking.visible, restored=lacking.restored
                )
            except BaseException:
                self._controller.leave(container_id, endpoint.network_id)
                raise

        endpoint, sockets = await self._call(join)
        if sockets is not None:
            try:
                await self._resolvers.begin(self._controller, container_id, sockets)
            except BaseException:
                await self._call(self._controller.leave, container_id, endpoint.network_id)
                raise
        return endpoint

    async def settle(self, container_id: str) -> None:
        """Confirm that the container's record has the result of its last `join`."""
        await self._call(self._controller.settle, container_id)

    async def announce_leave(self, container_id: str, network_id: str) -> None:
        """Record on disk that a `leave` follows, before the container's record changes."""
        await self._call(self._controller.announce_leave, container_id, network_id)

    async def leave(self, container_id: str, network_id: str) -> SandboxEndpoint:
        """Disconnect the container, notify the overlay attacher, and return the endpoint.

        Leaving the default bridge also removes link rules. Raises EndpointMissing.
        """
        endpoint = await self._call(self._overlays.leave, container_id, network_id)
        if endpoint.network_name == BRIDGE:
            await self._call(self._linking.forget, container_id)
        if self.attacher:
            self.attacher.notify_left(container_id)
        return endpoint

    async def _ask_swarm(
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
        place = await self.attacher.attach(request.network_id, container_id, names)
        return replace(
            request, network_id=place.network_id, ipv4=place.address, ipv6=place.address6
        )

    async def has_place(self, network_id: str, address: str) -> bool:
        """Return whether the swarm has assigned this address of the network to this node."""
        request = EndpointRequest(network_id, ipv4=address)
        return not await self._call(self._overlays.needs_swarm_address, request)

    async def summon(
        self, text: str, container_id: str, name: str, aliases: Sequence[str] = ()
    ) -> LocalNetwork:
        """Return a network for a container to join.

        If the network is unknown on this node, the container is attached to it through the swarm
        first. Raises NoSuchNetwork, Denied or NoPlace.
        """
        try:
            return await self.get(text)
        except NoSuchNetwork:
            request = EndpointRequest(text, aliases=tuple(aliases))
            await self._ask_swarm(container_id, name, request)
            return await self.get(text)

    async def rename(self, container_id: str, name: str) -> None:
        await self._call(self._controller.rename, container_id, name)

    async def publish(
        self, container_id: str, requests: Sequence[PortRequest]
    ) -> tuple[PublishedPort, ...]:
        """Publish all of the ports or none, and start the relays that they need."""
        ports = await self._call(self._controller.publish, container_id, requests)
        try:
            await self._relays.ensure(container_id, ports)
        except BaseException:
            await self.unpublish(container_id)
            raise
        return ports

    async def hand_over(
        self,
        source: str,
        heir: str,
        changed: Mapping[str, SandboxEndpoint],
        requests: Sequence[PortRequest],
    ) -> tuple[PublishedPort, ...]:
        """Send new connections to `successor` instead of `source`; return the successor's ports.

        Moves published ports and relays, and replaces the endpoints in `changed` (by id).
        """
        ports = await self._call(self._controller.hand_over, source, heir, changed, requests)
        await self._relays.retire(source)
        await self._relays.ensure(heir, ports)
        return ports

    async def unpublish(self, container_id: str) -> None:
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
        sees_rules: bool = False,
    ) -> None:
        """Re-register a running container. Raises NotFound if its namespace is gone."""
        await self._call(self._controller.restore, container_id, endpoints, ports)
        servers = tuple(dns) or self._settings.names.servers
        expected = ResolverSettings(servers, visible=sees_rules, restored=True)
        self._resolvers.expect(container_id, expected)
        self._resolvers.postponed[container_id] = endpoints
        await self._relays.ensure(container_id, ports)

    async def finish_restore(self) -> None:
        """Apply the stored topology, start DNS, and remove orphaned namespaces, rules and ports."""
        await self._applier.resume()
        await self._resolvers.start_postponed(self._controller)
        await self._call(self._controller.drop_strays)
        await self._call(self._parts.firewall.release)
        if self._boundary:
            await self._call(self._boundary.ports.sweep)

    # --- the swarm's networks ----------------------------------------------------------------

    async def apply(self, topology: Topology, *, thorough: bool = False) -> Sequence[str]:
        """Reconcile overlay networks, their names, addresses and the mesh with the topology.

        Returns the failures, which the next call retries; the other steps still run. With `force`,
        unchanged parts are also checked against the kernel.
        """
        return await self._applier.apply(topology, thorough=thorough)

    async def catch_up(self) -> None:
        """Write large overlay networks' postponed rules when they are due, until cancelled."""
        await self._applier.catch_up()

    async def encryption_key(self) -> str:
        """Return this node's WireGuard public key, created if needed; "" without WireGuard."""
        return await self._call(self._overlays.public_key)

    async def watch_nodes(self) -> None:
        """Probe the swarm's other nodes and route around unreachable ones, until cancelled."""
        await self._applier.watch_nodes()

    async def _open_doors(self, container_id: str) -> Doors:
        """Return the container's ports to be relayed, and a function that picks their target."""
        target = partial(self._parts.publisher.choose_relay_target, container_id)
        return await self._call(self._parts.publisher.doors, container_id), target

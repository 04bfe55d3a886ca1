"""This node's routing mesh, which routes every published swarm port to a task on any node.

    client -> host:8080  --dnat-->  ingress sandbox :8080  --numgen-->  task's address :80
              (the usual publisher)   (docker_gwbridge)      (ingress network, from this
                                                              node's address there)

The ingress sandbox, `ingress-sbox`, is a namespace like a container's. It has an endpoint in the
ingress network (the node's swarm-assigned address) and one in docker_gwbridge. So host ports are
reserved, refused and translated as for any container, and the ingress subnet stays out of the
host's routes. A port that is unavailable on this node is reported and retried; the others work.

A route is such a port on one loopback address of the host, through which Caddy reaches the tasks
of a domain.

The daemon proxies IPv6 clients, and all clients of PROXY protocol ports, to the same sandbox
(ports/userland_proxy.py).

Owned by the networking thread. After a restart the sandbox is adopted with its connections.
"""

import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from ipaddress import ip_interface
from pathlib import Path

from sampan.errors import SampanError, Unavailable
from sampan.lib.ids import random_id
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net.conntrack import delete_udp_flows_to_ports
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.nft import Nft
from sampan.linux.sysctl import ensure_sysctl
from sampan.network.bridge import sandbox
from sampan.network.controller import SandboxController
from sampan.network.model import (
    OVERLAY,
    EndpointRequest,
    NetworkSettings,
    PortRequest,
    PublishedPort,
    SandboxEndpoint,
)
from sampan.network.overlay.model import INGRESS_SANDBOX, MeshPort, MeshRoute, OverlayState
from sampan.network.overlay.rules import (
    IngressInfo,
    assign_route_ports,
    render_mesh_table,
    render_route_rules,
)
from sampan.network.overlay.vips import choose_first_backend
from sampan.network.ports.publisher import PortPublisher

log = logging.getLogger(__name__)

INGRESS_ENDPOINT = "ingress-endpoint"
_ANY = "0.0.0.0"
_ANY6 = "::"
# The sandbox's conntrack timeouts while it has routes. When an unanswered SYN has expired, its
# retransmission gets another backend, so a lost node delays requests but fails none. Each request
# has its own connection, and closed ones must not fill the table.
_ROUTE_TIMEOUTS_S = {"syn_sent": 1, "time_wait": 2}
_DEFAULT_TIMEOUT_S = 120  # the kernel's, for both


class Mesh:
    def __init__(
        self, *, settings: NetworkSettings, controller: SandboxController, publisher: PortPublisher
    ) -> None:
        self._publisher = publisher
        self._path: Path = settings.netns_root / INGRESS_SANDBOX
        self._controller = controller
        self._has_firewall = settings.rules
        self._endpoint: SandboxEndpoint | None = None
        self._ports: tuple[MeshPort, ...] | None = None  # as last written to the rules
        self._published: dict[tuple[str, int], bool] = {}  # (protocol, number): whether relayed
        self._routes: Mapping[int, MeshRoute] = {}  # as last written, by sandbox port
        self._published_routes: set[PublishedPort] = set()
        self._attempted_ipv6: set[tuple[str, int]] = set()
        self._withdrawn: set[tuple[str, int]] = set()  # relays may still hold them
        self.relay_version = 0  # incremented whenever the relays' listening sockets change
        self._generation = 0
        self.route_failure = ""  # why a route is not published

    @property
    def has_ports(self) -> bool:
        return bool(self._ports or self._routes)

    def apply(
        self,
        state: OverlayState | None,
        ports: tuple[MeshPort, ...],
        routes: tuple[MeshRoute, ...] = (),
        *,
        force: bool = False,
    ) -> list[str]:
        """Set up the ingress sandbox and its ports; return the failures to publish ports.

        Removes them if there is no `state` or node address. With `force`, unchanged rules are
        rewritten.
        """
        if state is None or not state.node_address:
            self.remove()
            return []
        try:
            return self._apply(state, ports, routes, force=force)
        except (SampanError, OSError) as error:
            self.route_failure = f"the routing mesh has failed: {error}" if routes else ""
            raise

    def _apply(
        self,
        state: OverlayState,
        ports: tuple[MeshPort, ...],
        routes: tuple[MeshRoute, ...],
        *,
        force: bool,
    ) -> list[str]:
        assigned = assign_route_ports(routes, ports)
        route_ports = {
            PublishedPort("tcp", number, route.host_ip, route.host_port)
            for number, route in assigned.items()
        }
        endpoint = self._ensure_sandbox(state, ports, route_ports)
        # Before the rules change, because a sandbox port may pass to another route.
        for stale in self._published_routes - route_ports:
            self._published_routes.remove(stale)
            self._publisher.withdraw_address(INGRESS_SANDBOX, stale.host_ip)
        if ports != self._ports or assigned != self._routes or force:
            self._write_rules(endpoint, ports, assigned)
        route_problems = self._publish_routes(route_ports)
        self.route_failure = min(route_problems, default="")
        return self._publish(ports) + route_problems

    def remove(self) -> None:
        """Destroy the ingress sandbox, if any, and record all its published ports as withdrawn."""
        if self._endpoint is not None or namespaces.is_netns(self._path):
            self._controller.destroy(INGRESS_SANDBOX)
        self._record_withdrawn(self._published.keys())
        self._endpoint = self._ports = None
        self._routes = {}
        self._published_routes.clear()
        self._published.clear()
        self._attempted_ipv6.clear()

    def _record_withdrawn(self, keys: Collection[tuple[str, int]]) -> None:
        """Remember any (protocol, port) pairs as withdrawn, and increment `relay_version`."""
        if keys:
            self._withdrawn.update(keys)
            self.relay_version += 1

    def release_withdrawn(self) -> bool:
        """Allow withdrawn ports to be published again; return whether there were any.

        Call it once the relays have closed those ports.
        """
        had_any = bool(self._withdrawn)
        self._withdrawn.clear()
        return had_any

    @property
    def proxy_protocols(self) -> dict[int, int]:
        """The versions of the PROXY protocol, by published port."""
        return {port.published: port.proxy_protocol for port in self._ports or ()}

    def run_in_sandbox(self, action: Callable[[], None]) -> None:
        """Call `action` in the ingress sandbox's network namespace, if there is a sandbox."""
        if self._endpoint is not None:
            with namespaces.enter_netns_at(self._path):
                action()

    # --- the sandbox ---------------------------------------------------------------------

    def _ensure_sandbox(
        self, state: OverlayState, ports: Iterable[MeshPort], route_ports: set[PublishedPort]
    ) -> SandboxEndpoint:
        """Return the ingress endpoint; recreate the sandbox if its address or network changed.

        First tries to adopt a previous daemon's sandbox. A new sandbox has IP forwarding enabled,
        and is destroyed if it can't join the network.
        """
        address = str(ip_interface(state.node_address).ip)
        if self._endpoint is None:
            self._endpoint = self._adopt_sandbox(state, ports, route_ports)
        current = self._endpoint
        if current and (current.ipv4, current.network_id) == (address, state.id):
            return current
        self.remove()
        self._controller.create_sandbox(INGRESS_SANDBOX)
        try:
            with namespaces.enter_netns_at(self._path):
                ensure_sysctl("net/ipv4/ip_forward", "1")
            request = EndpointRequest(state.id, ipv4=address)
            endpoint = self._controller.join(INGRESS_SANDBOX, INGRESS_ENDPOINT, request)
        except BaseException:
            self._controller.destroy(INGRESS_SANDBOX)
            raise
        self._endpoint = endpoint
        log.info(fields("mesh.joined", network=state.name, address=address))
        return endpoint

    def _adopt_sandbox(
        self, state: OverlayState, ports: Iterable[MeshPort], route_ports: set[PublishedPort]
    ) -> SandboxEndpoint | None:
        """Adopt a previous daemon's ingress sandbox; return its endpoint, or None if unusable.

        Also restores its published IPv4 ports, except those that use the PROXY protocol.
        """
        if not namespaces.is_netns(self._path):
            return None
        template = SandboxEndpoint(
            random_id(), state.id, state.name, container_name=INGRESS_ENDPOINT, driver=OVERLAY
        )
        endpoint = sandbox.read_endpoint(
            self._path, ip_interface(state.node_address).network, template
        )
        if endpoint is None:
            return None
        published = [
            PublishedPort(port.proto, port.published, _ANY, port.published)
            for port in ports
            if not port.proxy_protocol  # those use a relay, which stops with the daemon
        ]
        try:
            self._controller.restore(INGRESS_SANDBOX, [endpoint], [*published, *route_ports])
        except SampanError as error:
            log.warning(fields("mesh.not_restored", reason=error.message))
            return None
        self._published = {(port.proto, port.host_port): False for port in published}
        self._published_routes = set(route_ports)
        return endpoint

    # --- rules ---------------------------------------------------------------------------

    def _write_rules(
        self,
        endpoint: SandboxEndpoint,
        ports: tuple[MeshPort, ...],
        routes: Mapping[int, MeshRoute],
    ) -> None:
        """Write the rules that route the ports to their backends, and delete stale UDP flows."""
        before = {(port.proto, port.published): set(port.backends) for port in self._ports or ()}
        after = {(port.proto, port.published): set(port.backends) for port in ports}
        self._generation += 1
        start = choose_first_backend(endpoint.ipv4, self._generation)
        with namespaces.enter_netns_at(self._path), Nft() as nft:
            text = render_mesh_table(
                endpoint.interface, ports, start, _read_ingress_info(endpoint.interface)
            )
            if routes:
                text += render_route_rules(endpoint.interface, _read_gateway(), routes, start)
            nft.run(text)
            if bool(routes) != bool(self._routes):
                _set_conntrack_timeouts(has_routes=bool(routes))
            delete_udp_flows_to_ports(
                {
                    published_port
                    for (proto, published_port), backends in before.items()
                    if proto == "udp" and backends - after.get((proto, published_port), set())
                }
            )
        self._ports = ports
        self._routes = routes

    def _publish_routes(self, route_ports: set[PublishedPort]) -> list[str]:
        """Publish the routes that aren't published yet; return the problems."""
        if route_ports and not self._has_firewall:
            return ["domains of services need kernel firewall rules, but iptables is off"]
        problems = []
        for port in route_ports - self._published_routes:
            request = PortRequest(port.proto, port.container_port, port.host_ip, port.host_port)
            try:
                self._controller.publish(INGRESS_SANDBOX, [request])
            except SampanError as error:
                problems.append(error.message)
            else:
                self._published_routes.add(port)
        return problems

    def _publish(self, ports: tuple[MeshPort, ...]) -> list[str]:
        """Publish the mesh's ports on the host and withdraw the others; return the problems.

        A withdrawn port waits for `release_withdrawn`. IPv6 is tried once per port, and its failure
        is only logged. Without firewall rules, any ports result in one problem and no change.
        """
        if ports and not self._has_firewall:
            return ["published service ports need kernel firewall rules, but iptables is off"]
        desired = {(port.proto, port.published): port.proxy_protocol > 0 for port in ports}
        removed = {key for key, relayed in self._published.items() if desired.get(key) != relayed}
        if removed:
            self._publisher.withdraw_ports(INGRESS_SANDBOX, removed)
            for key in removed:
                del self._published[key]
            self._attempted_ipv6 -= removed
            self._record_withdrawn(removed)
        problems = []
        for key in sorted(desired.keys() - self._published.keys() - self._withdrawn):
            try:
                self._publish_one(key, _ANY, relayed=desired[key])
            except SampanError as error:
                problems.append(error.message)
            else:
                self._published[key] = desired[key]
        for key in sorted(self._published.keys() - self._attempted_ipv6):
            self._attempted_ipv6.add(key)
            try:
                self._publish_one(key, _ANY6, relayed=True)
            except SampanError as error:  # no IPv6, or the IPv6 port is in use
                log.info(fields("mesh.not_by_ipv6", port=key[1], reason=error.message))
        return problems

    def _publish_one(self, key: tuple[str, int], host_ip: str, *, relayed: bool) -> None:
        """Publish the (protocol, port) `key` at `host_ip`; `relayed` uses a proxy, not rules.

        A relayed port increments `relay_version`.
        """
        proto, published_port = key
        request = PortRequest(
            proto, published_port, host_ip=host_ip, host_port=published_port, relayed=relayed
        )
        self._controller.publish(INGRESS_SANDBOX, [request])
        self.relay_version += relayed


def _set_conntrack_timeouts(*, has_routes: bool) -> None:
    """Shorten or restore the timeouts of the ingress sandbox, in which the thread must be."""
    for state, timeout_s in _ROUTE_TIMEOUTS_S.items():
        value = timeout_s if has_routes else _DEFAULT_TIMEOUT_S
        ensure_sysctl(f"net/netfilter/nf_conntrack_tcp_timeout_{state}", str(value))


def _read_gateway() -> str:
    """Return the host's address as seen from the ingress sandbox, in which the thread must be."""
    with Netlink() as netlink:
        for route in netlink.list_routes():
            if route.gateway:
                return str(route.gateway)
    raise Unavailable("domains of services need an ingress network that is not internal")


def _read_ingress_info(interface: str) -> IngressInfo:
    """Return the subnets and the MTU of the ingress sandbox, in which the thread must be."""
    with Netlink() as netlink:
        subnets = {str(address.network) for _, address in netlink.list_addresses(version=4)}
        return IngressInfo(tuple(sorted(subnets)), netlink.get_link(interface).mtu)

"""Derive from the records of an update what a container must do to be ready. Pure.

The successor's record stores what the old container did: the ports that it listened on, and the
sites that it answered. `owner` is the container that has the published ports and the domains: the
container itself, unless it uses another container's network.
"""

from collections.abc import Collection

from msgspec import Struct

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.features import Features, list_all_port_requests
from sampan.engine.containers.record import Container, ReplacementState
from sampan.engine.domains.routes import list_routes
from sampan.engine.readiness.check import ProbeTarget, ReadinessRequirements, select_probes
from sampan.engine.sites.checks import CheckedRoute, add_checks, find_probe_address
from sampan.network.model import HOST
from sampan.wire.extensions.labels import TRASH


class ServingBaseline(Struct, frozen=True):
    """The ports and sites that a container served, for a later one outside an update."""

    ports: frozenset[int] = frozenset()
    sites: frozenset[str] = frozenset()
    successful_sites: frozenset[str] = frozenset()  # answered with 2xx
    # Only in a rollback: that container's `timeout`, or 0. The previous version's can't be raised.
    rollback_timeout_s: float | None = None


def derive_baseline_requirements(
    owner: Container, baseline: ServingBaseline, features: Features
) -> ReadinessRequirements:
    """Return what a container must do to serve as its baseline did."""
    routes = [route for route in list_baseline_routes(owner, owner) if route.site in baseline.sites]
    return ReadinessRequirements(
        ports=_list_published_ports(owner, features) & baseline.ports,
        needs_listener=bool(baseline.ports),
        probes=select_probes(routes, baseline.sites),
        successful_sites=baseline.successful_sites,
    )


def make_probe_target(container: Container, owner: Container) -> ProbeTarget:
    """Return the container's PID and health status with the owner's probe address.

    Includes the last 200 characters of the latest health check output, unless the container opts
    out of the trash.
    """
    health = container.state.health
    may_show_output = container.control_labels.get(TRASH) != "false"
    output = (
        health.log[-1].output.strip()[-200:] if health and health.log and may_show_output else ""
    )
    status = health.status if health else ""
    return ProbeTarget(container.state.pid, find_probe_address(owner), status, output)


def list_baseline_routes(old_owner: Container, new_owner: Container) -> list[CheckedRoute]:
    """Return the old container's routes, with the paths at which the new one will be probed."""
    return add_checks(list_routes(old_owner), new_owner.control_labels)


def derive_old_requirements(
    old_owner: Container, new_owner: Container, replacement: ReplacementState, features: Features
) -> ReadinessRequirements:
    """Return what the old container must do to serve as it did before its update.

    It must listen on the published ports that it listened on, and answer the sites that it
    answered.
    """
    listening_ports = replacement.listening_ports or ()
    routes = [
        route
        for route in list_baseline_routes(old_owner, new_owner)
        if route.site in replacement.healthy_sites and route.port in listening_ports
    ]
    return ReadinessRequirements(
        ports=_list_published_ports(old_owner, features).intersection(listening_ports),
        needs_listener=bool(listening_ports),
        probes=select_probes(routes, replacement.healthy_sites),
    )


def derive_new_requirements(
    new: Container, owner: Container, old: Container | None, features: Features
) -> ReadinessRequirements:
    """Return what a successor must do to replace the `old` container.

    It must listen on the published ports that the old one served, also where their container port
    has changed, and on its domains' ports, and answer the probes. Ports that other containers in
    the same network serve are exempt.
    """
    listening_ports = new.replacement_state.listening_ports or ()
    routes = add_checks(list_routes(owner), owner.control_labels)
    # Served by other containers in the same network.
    foreign_ports = set(new.replacement_state.shared_ports)
    if owner.id != new.id:
        foreign_ports = {route.port for route in routes}.difference(listening_ports)
    routes = [route for route in routes if route.port not in foreign_ports]
    old_routes = list_routes(old) if old else []
    unused_ports = {route.port for route in old_routes}.difference(listening_ports)
    domain_ports: dict[int, str] = {}
    # Under gVisor or Kata no listener can be seen. On the host, Caddy also reaches loopback.
    if listening_ports and owner.host.NetworkMode != HOST:
        for route in routes:
            if route.port not in unused_ports:
                domain_ports.setdefault(route.port, route.name)
    moved_ports = _list_moved_ports(old, new, listening_ports) if old else set()
    return ReadinessRequirements(
        ports=_list_published_ports(owner, features).intersection(listening_ports) | moved_ports,
        needs_listener=bool(listening_ports),
        domain_ports=domain_ports,
        probes=select_probes(routes, new.replacement_state.healthy_sites),
        successful_sites=new.replacement_state.successful_sites,
    )


def _list_published_ports(container: Container, features: Features) -> frozenset[int]:
    """Return the container's TCP ports that are published on the host or behind a domain."""
    requests = list_all_port_requests(features, container)
    return frozenset(request.container_port for request in requests if request.proto == "tcp")


def _list_moved_ports(old: Container, new: Container, listening_ports: Collection[int]) -> set[int]:
    """Return a successor's ports behind the host ports that the old container served."""
    old_bindings = _list_fixed_ports(old)
    served = {
        host_port for host_port, container_port in old_bindings if container_port in listening_ports
    }
    moved = {
        container_port
        for host_port, container_port in _list_fixed_ports(new) - old_bindings
        if host_port in served
    }
    return moved.difference(new.replacement_state.shared_ports)


def _list_fixed_ports(container: Container) -> set[tuple[int, int]]:
    """Return the host port and the container port of each TCP binding that names both."""
    return {
        (request.host_port, request.container_port)
        for request in list_port_requests(container.config, container.host)
        if request.proto == "tcp" and request.host_port and not request.host_port_end
    }

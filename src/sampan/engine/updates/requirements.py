"""Derive from the records of an update what a container must do to be ready. Pure.

The successor's record stores what the old container did: the ports that it listened on, and the
sites that it answered. `owner` is the container that has the published ports and the domains: the
container itself, unless it uses another container's network.
"""

from collections.abc import Collection

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.features import Features, list_all_requests
from sampan.engine.containers.record import Container, ReplacementState
from sampan.engine.domains.routes import list_routes
from sampan.engine.readiness.check import ProbeTarget, ReadinessRequirements, select_probes
from sampan.engine.sites.checks import CheckedRoute, add_checks, find_probe_address
from sampan.lib.labels import TRASH
from sampan.network.model import HOST


def make_target(container: Container, owner: Container) -> ProbeTarget:
    health = container.state.health
    may_quote = container.own_labels.get(TRASH) != "false"
    output = health.log[-1].output.strip()[-200:] if health and health.log and may_quote else ""
    status = health.status if health else ""
    return ProbeTarget(container.state.pid, find_probe_address(owner), status, output)


def list_baseline_routes(old_owner: Container, new_owner: Container) -> list[CheckedRoute]:
    """Return the old container's routes, with the paths at which the new one will be probed."""
    return add_checks(list_routes(old_owner), new_owner.own_labels)


def require_of_old(
    old_owner: Container, new_owner: Container, part: ReplacementState, features: Features
) -> ReadinessRequirements:
    """Return what the old container must do to serve as it did before its update."""
    listened = part.listened or ()
    routes = [
        route
        for route in list_baseline_routes(old_owner, new_owner)
        if route.site in part.answered and route.port in listened
    ]
    return ReadinessRequirements(
        ports=_list_published(old_owner, features).intersection(listened),
        needs_listener=bool(listened),
        probes=select_probes(routes, part.answered),
    )


def require_of_new(
    new: Container, owner: Container, old: Container | None, features: Features
) -> ReadinessRequirements:
    """Return what a successor must do to replace the `old` container."""
    listened = new.part.listened or ()
    routes = add_checks(list_routes(owner), owner.own_labels)
    foreign_ports = set(new.part.shared_ports)  # served by other containers in the same network
    if owner.id != new.id:
        foreign_ports = {route.port for route in routes}.difference(listened)
    routes = [route for route in routes if route.port not in foreign_ports]
    old_routes = list_routes(old) if old else []
    unused_ports = {route.port for route in old_routes}.difference(listened)
    domain_ports: dict[int, str] = {}
    # Under gVisor or Kata no listener can be seen. On the host, Caddy also reaches loopback.
    if listened and owner.host.NetworkMode != HOST:
        for route in routes:
            if route.port not in unused_ports:
                domain_ports.setdefault(route.port, route.name)
    moved_ports = _list_moved_ports(old, new, listened) if old else set()
    return ReadinessRequirements(
        ports=_list_published(owner, features).intersection(listened) | moved_ports,
        needs_listener=bool(listened),
        domain_ports=domain_ports,
        probes=select_probes(routes, new.part.answered),
    )


def _list_published(container: Container, features: Features) -> frozenset[int]:
    """Return the container's TCP ports that are published on the host or behind a domain."""
    requests = list_all_requests(features, container)
    return frozenset(request.container_port for request in requests if request.proto == "tcp")


def _list_moved_ports(old: Container, new: Container, listened: Collection[int]) -> set[int]:
    """Return a successor's ports behind the host ports that the old container served."""
    before = _list_fixed_ports(old)
    served = {outer for outer, inner in before if inner in listened}
    moved = {inner for outer, inner in _list_fixed_ports(new) - before if outer in served}
    return moved.difference(new.part.shared_ports)


def _list_fixed_ports(container: Container) -> set[tuple[int, int]]:
    """Return the host port and the container port of each TCP binding that names both."""
    return {
        (request.host_port, request.container_port)
        for request in list_port_requests(container.config, container.host)
        if request.proto == "tcp" and request.host_port and not request.host_port_end
    }

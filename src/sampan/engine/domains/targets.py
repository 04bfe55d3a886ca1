"""Connect Caddy to a container with a domain through a hidden published port on loopback.

    client -> Caddy on the host -> 127.x.y.z:920, :921, ... -> each replica's own port

The address derives from the domain and path, and a replica takes its first free port, its *slot*. A
slot passes to the successor in a rolling update like any published port, and its rule needs no
daemon. So neither an update nor a restart touches Caddy, whose reload would close all WebSockets.

Caddy learns from `upstreams.py` which slots to use.
"""

import re
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec import field

from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.features import ContainerFeature, RunEnvironment
from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.domains.routes import (
    list_domain_names,
    list_redirects,
    list_routes,
    list_tcp_ports,
)
from sampan.errors import Conflict, InvalidArgument, Unavailable
from sampan.lib.dependencies import CADDY
from sampan.linux.privileges import read_privileges
from sampan.linux.sysctl import read_sysctl
from sampan.network.model import HOST, OVERLAY, PortRequest, PublishedPort
from sampan.wire.containers import parse_container_mode
from sampan.wire.extensions.domain_names import parse_domains
from sampan.wire.extensions.domain_routes import (
    DomainRoute,
    check_label_combination,
    derive_address,
)
from sampan.wire.extensions.labels import (
    COMPOSE_PREFIX,
    DOMAIN,
    DOMAIN_KEEPALIVE,
    DOMAIN_LOGIN,
    find_misplaced_access_label,
    read_labels,
)
from sampan.wire.extensions.swarm_sites import MESH_PORT

WEB_PORTS = (80, 443)
SLOTS = range(920, 984)  # unassigned, except for a few on 127.0.0.1
_CONFIG_FILES_LABEL = f"{COMPOSE_PREFIX}project.config_files"
_COMPOSE_READ_TIMEOUT_S = 5.0
_MAX_LISTED_PORTS = 10
_UNPRIVILEGED_PORT_SYSCTL = "net/ipv4/ip_unprivileged_port_start"


def list_domains(container: Container) -> dict[str, int]:
    """Return the container's port for each domain that it serves, from the domain's first route."""
    ports: dict[str, int] = {}
    for route in list_routes(container):
        ports.setdefault(route.name, route.port)
    return ports


def derive_first_slot(location: str) -> str:
    """Return the `HOST:PORT` that the sole replica of a domain with its path usually has."""
    return f"{derive_address(location)}:{SLOTS[0]}"


def derive_mesh_slot(location: str) -> str:
    """Return the `HOST:PORT` that leads to the swarm's tasks of a domain with its path."""
    return f"{derive_address(location)}:{MESH_PORT}"


def list_shown_ports(container: Container) -> tuple[PublishedPort, ...]:
    """Return the published ports without the slots."""
    if not any(port.host_port in SLOTS for port in container.ports):
        return container.ports
    hidden = {derive_address(route.location) for route in list_routes(container)}
    return tuple(port for port in container.ports if port.host_ip not in hidden)


def find_upstream(container: Container, route: DomainRoute) -> str:
    """Return the `HOST:PORT` at which a running container serves the route, or ""."""
    if container.host.NetworkMode == HOST:
        return f"localhost:{route.port}" if container.state.pid else ""
    address = derive_address(route.location)
    slots = (port.host_port for port in container.ports if port.host_ip == address)
    return next((f"{address}:{slot}" for slot in slots), "")


def gains_login(container: Container, registry: ContainerRegistry) -> bool:
    """Return whether a successor has a login, and will take over the slot of a public route."""
    old = registry.find(container.replacement_state.other) if container.replacement else None
    if old is None:
        return False
    public = {route.location for route in list_routes(old) if route.login is None}
    protected = {route.location for route in list_routes(container) if route.login is not None}
    return bool(public & protected)


def _check_network_mode(container: Container) -> None:
    """Raise DomainUnreachable if Caddy can't run, or can't reach the container.

    The causes are a rootless engine that can't bind port 80, `container:` network mode, and port 80
    or 443 in the host network.
    """
    mode = container.host.NetworkMode
    if read_privileges().is_rootless and int(read_sysctl(_UNPRIVILEGED_PORT_SYSCTL)) > WEB_PORTS[0]:
        reason = "is rootless: as root, run sysctl net.ipv4.ip_unprivileged_port_start=80"
        raise DomainUnreachable(container, reason)
    if parse_container_mode(mode) is not None:
        raise DomainUnreachable(
            container, "uses another container's network: set the label on that container"
        )
    if mode == HOST and any(route.port in WEB_PORTS for route in list_routes(container)):
        reason = "uses the host's network, where Caddy needs ports 80 and 443: use another port"
        raise DomainUnreachable(container, reason)


def _list_warnings(container: Container) -> list[str]:
    """Return the warnings for a container with a domain.

    They cover a missing Caddy, keep-alive with h2c, no restart policy, and an ambiguous port.
    """
    warnings = []
    if not CADDY.find():
        warnings.append(f"label {DOMAIN} needs Caddy; {CADDY.hint()}")
    wants_keepalive = container.control_labels.get(DOMAIN_KEEPALIVE) == "true"
    if wants_keepalive and not any(route.keepalive for route in list_routes(container)):
        warnings.append(f"label {DOMAIN_KEEPALIVE} has no effect with the protocol h2c")
    policy = container.host.RestartPolicy
    if container.kind.is_backed_up and (not policy or policy.Name in {"", "no"}):
        # Compose temporarily prefixes a replacement's name with the old container's ID.
        name = re.sub(r"^[0-9a-f]{12}_", "", container.display_name) or "the container"
        warnings.append(
            f"{name} has no restart policy, so its site stays down after a reboot:"
            " add `restart: unless-stopped`"
        )
    return warnings + _list_port_warnings(container)


def _list_port_warnings(container: Container) -> list[str]:
    """Warn about each domain without a port, if several ports are exposed and none is 80."""
    ports = list_tcp_ports(container.config, container.host)
    if len(ports) < 2 or WEB_PORTS[0] in ports:
        return []
    exposed = ", ".join(map(str, ports[:_MAX_LISTED_PORTS]))
    if len(ports) > _MAX_LISTED_PORTS:
        exposed += f" and {len(ports) - _MAX_LISTED_PORTS} more"
    return [
        f"domain {name}{path} has no port, so requests go to port 80, but the container exposes "
        f"ports {exposed}: specify one, as in {DOMAIN}={name}:PORT{path}"
        for (name, path), port in parse_domains(container.control_labels[DOMAIN]).items()
        if not port
    ]


class DomainUnreachable(InvalidArgument):
    def __init__(self, container: Container, reason: str) -> None:
        super().__init__(f"label {DOMAIN} can't work: container {container.name} {reason}")


class DomainTargets(ContainerFeature, kw_only=True):
    """Gives each run its slots, and keeps a domain in one project, like a published port.

    Containers outside of Compose count as one project, so that they can be replicas too.
    """

    # Given Compose files and a service, returns the key under which a login is misplaced, or "".
    find_misplaced_login: Callable[[Sequence[str], str], str] | None = None
    # Starting containers by ID; their records may not say "running" yet.
    _claimed: dict[str, Container] = field(default_factory=dict)

    async def admit(
        self,
        container: Container,
        plans: Sequence[MountPlan],
        warnings: list[str],
        *,
        is_restored: bool,
    ) -> tuple[Container, list[str]]:
        """Add the domain warnings. Raises InvalidArgument for invalid labels, unless restored."""
        if not is_restored:
            check_label_combination(container.control_labels)
            await self._check_login_not_misplaced(container)
        if list_routes(container):
            return container, [*warnings, *_list_warnings(container)]
        return container, warnings

    async def _check_login_not_misplaced(self, container: Container) -> None:
        """Raise InvalidArgument for a login setting in a location where it has no effect.

        Only a container with a domain and no login label is checked: its image, labels,
        environment, annotations and Compose files. A timeout in reading those files is ignored.
        """
        labels = container.control_labels
        if DOMAIN_LOGIN in labels or not list_routes(container):
            return
        source = "the image" if DOMAIN_LOGIN in read_labels(container.labels) else ""
        environment = (container.explicit_config or container.config).Env
        source = source or find_misplaced_access_label(
            DOMAIN_LOGIN, container.explicit_labels, environment, container.host.Annotations
        )
        if not source and self.find_misplaced_login and (files := labels.get(_CONFIG_FILES_LABEL)):
            arguments = (files.split(","), labels.get(SERVICE_LABEL, ""))
            with suppress(TimeoutError):  # Docker Compose has just read these files
                source = await self.workers.run_with_timeout(
                    _COMPOSE_READ_TIMEOUT_S, self.find_misplaced_login, *arguments, key=files
                )
        if source:
            hint = "set it on the container, next to the domain label"
            raise InvalidArgument(f"label {DOMAIN_LOGIN} protects nothing in {source}", hint=hint)

    def list_port_requests(self, container: Container) -> list[PortRequest]:
        """Return a request for a slot on each route's loopback address."""
        return [
            PortRequest(
                "tcp", route.port, derive_address(route.location), SLOTS[0], SLOTS[-1], is_slot=True
            )
            for route in list_routes(container)
        ]

    def list_visible_ports(self, container: Container) -> tuple[PublishedPort, ...]:
        return list_shown_ports(container)

    async def acquire(self, container: Container, run: RunEnvironment) -> RunEnvironment:
        """Check that Caddy can reach the container, and load a successor's access controls.

        A container without a domain is accepted, and `run` is returned unchanged. Raises
        DomainUnreachable without a bridge, overlay or host network with egress, and Unavailable if
        a new login can't be loaded.
        """
        endpoint = run.port_endpoint
        has_egress = endpoint and (endpoint.host_interface or endpoint.driver == OVERLAY)
        if not has_egress and container.host.NetworkMode != HOST and list_routes(container):
            raise DomainUnreachable(container, "is not on a bridge network with external access")
        if container.replacement and list_routes(container):
            if gains_login(container, self.registry) and not self.live.auth_loaders:
                raise Unavailable("the engine is still starting, and can't protect the site yet")
            for load in self.live.auth_loaders:
                await load(container.id)
        return run

    def claim(self, container: Container) -> None:
        """Reserve a starting container's domains until `release`.

        Raises Conflict if another project's running container has one of them, if a redirect
        conflicts, or if two addresses collide. Raises DomainUnreachable for an unsuitable network
        mode.
        """
        if not (names := list_domain_names(container)):
            return
        _check_network_mode(container)
        locations = {
            derive_address(route.location): route.location for route in list_routes(container)
        }
        for other in [*self._claimed.values(), *self.registry.list_all()]:
            for route in list_routes(other):
                colliding = locations.get(derive_address(route.location), route.location)
                if colliding != route.location:  # hash collision: one in 8 million
                    raise Conflict(f"one engine can't serve both {colliding} and {route.location}")
            if other.state.running or other.id in self._claimed:
                for name in sorted(names & list_domain_names(other)):
                    _check_can_share_domain(name, container, other)
        self._claimed[container.id] = container

    def release(self, container: Container) -> None:
        self._claimed.pop(container.id, None)


class DomainTaken(Conflict):
    def __init__(self, name: str, holder: Container) -> None:
        owner = f"project {holder.project}" if holder.project else f"container {holder.name}"
        super().__init__(f"domain {name} belongs to {owner}", hint="stop it, or use another domain")


def _check_can_share_domain(name: str, container: Container, other: Container) -> None:
    """Raise Conflict if two running containers can't both have this domain.

    They must be in the same project, and have the same redirect or the same service. Another
    project gives DomainTaken.
    """
    if other.project != container.project:
        raise DomainTaken(name, other)
    has_same_redirect = list_redirects(other).get(name) == list_redirects(container).get(name)
    if not has_same_redirect and other.service != container.service:
        raise Conflict(
            f"domain {name} can't both redirect and have another target: see {other.name}"
        )

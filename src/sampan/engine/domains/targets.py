"""The way from Caddy to a container with a domain: a hidden published port on loopback.

    client -> Caddy on the host -> 127.x.y.z:920, :921, ... -> each replica's own port

The address derives from the name, and a replica takes its first free port, its *slot*. A slot
passes to the successor in a rolling update like any published port, and its rule needs no daemon.
So neither an update nor a restart touches Caddy, whose reload would cut all WebSockets.

Caddy learns from `ways.py` which slots to use.
"""

import zlib
from collections.abc import Sequence
from contextlib import suppress

from msgspec import field

from sampan.engine.containers.create.mounts import MountPlan
from sampan.engine.containers.create.ports import list_exposed
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.features import ContainerFeature, RunSetting
from sampan.engine.containers.record import Container
from sampan.errors import Conflict, InvalidArgument
from sampan.lib.domain_names import parse_domains
from sampan.lib.labels import DOMAIN
from sampan.lib.needs import CADDY
from sampan.linux.privileges import read_privileges
from sampan.linux.sysctl import read_sysctl
from sampan.network.model import HOST, OVERLAY, PortRequest, PublishedPort, SandboxEndpoint

WEB_PORTS = (80, 443)
SLOTS = range(920, 984)  # unassigned, but for a few on 127.0.0.1
_FIRST_OPEN_PORT = "net/ipv4/ip_unprivileged_port_start"


def list_domains(container: Container) -> dict[str, int]:
    """Return the container's port for each name that it serves; copies of it serve none."""
    labels = container.own_labels
    if DOMAIN not in labels or not container.kind.has_domain:
        return {}
    ports = [port for port, way in list_exposed(container.config, container.host) if way == "tcp"]
    usual = ports[0] if len(ports) == 1 else 80
    with suppress(ValueError):  # an older version has taken any text
        return {name: port or usual for name, port in parse_domains(labels[DOMAIN]).items()}
    return {}


def derive_address(name: str) -> str:
    """Return the name's address, in 127.128.0.0/9."""
    high, middle, low = zlib.crc32(name.encode()).to_bytes(4)[1:]
    return f"127.{high | 128}.{middle}.{low % 254 + 1}"


def list_shown_ports(container: Container) -> tuple[PublishedPort, ...]:
    """Return the published ports without the slots."""
    if not any(port.host_port in SLOTS for port in container.ports):
        return container.ports
    hidden = set(map(derive_address, list_domains(container)))
    return tuple(port for port in container.ports if port.host_ip not in hidden)


def find_upstream(container: Container, name: str) -> str:
    """Return the `HOST:PORT` at which a running container serves the name, or ""."""
    if container.host.NetworkMode == HOST:
        return f"localhost:{list_domains(container)[name]}" if container.state.pid else ""
    address = derive_address(name)
    slots = (port.host_port for port in container.ports if port.host_ip == address)
    return next((f"{address}:{slot}" for slot in slots), "")


def check_reachable(container: Container, outward: SandboxEndpoint | None) -> None:
    """Raise InvalidArgument if Caddy can't reach a container by its `outward` endpoint."""
    ports, mode = list_domains(container).values(), container.host.NetworkMode
    if not ports:
        return
    if parse_container_mode(mode) is not None:
        why = "uses another's network: give the label to that container"
    elif mode == HOST:
        why = "uses the host's network, where Caddy needs the ports 80 and 443: name another port"
        why = why if set(ports) & set(WEB_PORTS) else ""
    elif outward is None or not (outward.host_interface or outward.driver == OVERLAY):
        why = "is on no bridge network that leads outside"
    else:
        why = ""
    if why:
        raise InvalidArgument(f"label {DOMAIN} can't work: container {container.name} {why}")


class DomainTargets(ContainerFeature, kw_only=True):
    """Gives each run its slots, and keeps a name in one project, like a published port.

    Containers outside of Compose count as one project, so that they can be replicas too.
    """

    # By id; the records of these may not say "running" yet.
    _claimed: dict[str, Container] = field(default_factory=dict)

    async def admit(
        self,
        container: Container,
        plans: Sequence[MountPlan],
        warnings: list[str],
        *,
        is_restored: bool,
    ) -> tuple[Container, list[str]]:
        if list_domains(container) and not CADDY.find():
            return container, [*warnings, f"label {DOMAIN} needs Caddy; {CADDY.hint()}"]
        return container, warnings

    def list_port_requests(self, container: Container) -> list[PortRequest]:
        return [
            PortRequest("tcp", port, derive_address(name), SLOTS[0], SLOTS[-1], is_slot=True)
            for name, port in list_domains(container).items()
        ]

    def list_shown_ports(self, container: Container) -> tuple[PublishedPort, ...]:
        return list_shown_ports(container)

    async def acquire(self, container: Container, run: RunSetting) -> RunSetting:
        check_reachable(container, run.outward)
        return run

    def claim(self, container: Container) -> None:
        """Raise Conflict if another project has one of the starting container's names."""
        if not (names := list_domains(container)):
            return
        if read_privileges().is_rootless and int(read_sysctl(_FIRST_OPEN_PORT)) > WEB_PORTS[0]:
            why = "is rootless: as root, run sysctl net.ipv4.ip_unprivileged_port_start=80"
            raise InvalidArgument(f"label {DOMAIN} can't work: container {container.name} {why}")
        addresses = {derive_address(name): name for name in names}
        for other in [*self._claimed.values(), *self.registry.list_all()]:
            for name in list_domains(other):
                if (twin := addresses.get(derive_address(name), name)) != name:  # one in 8 million
                    raise Conflict(f"one engine can't serve both {twin} and {name}")
                is_active = other.state.running or other.id in self._claimed
                if name in names and is_active and other.project != container.project:
                    raise DomainTaken(name, other)
        self._claimed[container.id] = container

    def release(self, container: Container) -> None:
        self._claimed.pop(container.id, None)


class DomainTaken(Conflict):
    def __init__(self, name: str, holder: Container) -> None:
        owner = f"project {holder.project}" if holder.project else f"container {holder.name}"
        super().__init__(f"domain {name} belongs to {owner}", hint="stop that, or use another name")


def group_by_name(containers: Sequence[Container]) -> dict[str, list[Container]]:
    """Return the containers of each name, running or not."""
    found: dict[str, list[Container]] = {}
    for container in containers:
        for name in list_domains(container):
            found.setdefault(name, []).append(container)
    return found

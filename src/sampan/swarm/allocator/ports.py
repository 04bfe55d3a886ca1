"""Allocates routing mesh ports. Each port belongs to one service in the cluster.

Port 0 gets a dynamic port from 30000 to 32767, which is retained while the target is unchanged. The
scheduler tracks host-mode ports. The API rejects ports in use; if two services claim a port
concurrently, the second waits until the first is removed.
"""

from collections.abc import Sequence

from msgspec.structs import replace

from sampan.errors import Unavailable
from sampan.swarm.model import Service
from sampan.swarm.orchestrator.policies import get_protocol, is_ingress, list_ports
from sampan.wire.services import PortConfig

FIRST_DYNAMIC_PORT = 30000
LAST_DYNAMIC_PORT = 32767

MeshPortKey = tuple[str, int]  # protocol and number


def _get_key(port: PortConfig) -> MeshPortKey:
    """Return the port's protocol and published number."""
    return get_protocol(port), port.PublishedPort


class MeshPortAllocator:
    """The owners of the routing mesh's ports."""

    def __init__(self) -> None:
        self._owners: dict[MeshPortKey, str] = {}
        self._by_service: dict[str, set[MeshPortKey]] = {}
        self._next = FIRST_DYNAMIC_PORT

    def sync(self, service: Service) -> None:
        """Record exactly the ports of the stored service as its own."""
        self.release(service.id)
        for port in service.endpoint.ports if service.endpoint else ():
            if is_ingress(port) and port.PublishedPort:
                self._reserve(service.id, _get_key(port))

    def release(self, service_id: str) -> None:
        """Free all mesh ports that the service still owns."""
        for key in self._by_service.pop(service_id, ()):
            if self._owners.get(key) == service_id:
                del self._owners[key]

    def allocate(self, service: Service) -> tuple[PortConfig, ...] | None:
        """Reserve and return the service's ports, or return None if another service owns any.

        Ports reserved before that conflict stay reserved. Host-mode ports are returned unchanged.
        Raises Unavailable if the dynamic range is exhausted.
        """
        old = service.endpoint.ports if service.endpoint else ()
        allocated: list[PortConfig] = []
        for port in list_ports(service.spec):
            if not is_ingress(port):
                allocated.append(port)
                continue
            number = (
                port.PublishedPort
                or _find_previous_port(port, old, allocated)
                or self._find_free(get_protocol(port))
            )
            key = (get_protocol(port), number)
            if self._owners.get(key, service.id) != service.id:
                return None
            self._reserve(service.id, key)
            allocated.append(replace(port, PublishedPort=number))
        return tuple(allocated)

    def _reserve(self, service_id: str, key: MeshPortKey) -> None:
        self._owners[key] = service_id
        self._by_service.setdefault(service_id, set()).add(key)

    def _find_free(self, protocol: str) -> int:
        """Return a free dynamic port, round-robin to delay reuse, or raise Unavailable."""
        size = LAST_DYNAMIC_PORT - FIRST_DYNAMIC_PORT + 1
        for step in range(size):
            number = FIRST_DYNAMIC_PORT + (self._next - FIRST_DYNAMIC_PORT + step) % size
            if (protocol, number) not in self._owners:
                self._next = number + 1
                return number
        raise Unavailable("dynamic port space is exhausted")


def _find_previous_port(
    port: PortConfig, old: Sequence[PortConfig], allocated: Sequence[PortConfig]
) -> int:
    """Return the ingress number that this target port and protocol had in `old`, or 0.

    Numbers that are already in `allocated` are skipped.
    """
    used = {_get_key(assigned_port) for assigned_port in allocated}
    for old_port in old:
        has_same_target = (old_port.TargetPort, get_protocol(old_port)) == (
            port.TargetPort,
            get_protocol(port),
        )
        if has_same_target and is_ingress(old_port) and _get_key(old_port) not in used:
            return old_port.PublishedPort
    return 0

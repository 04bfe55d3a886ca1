"""References of a service to containers of other services, resolved to ids.

Docker Compose resolves before it computes the config hash: a service that shares another one's
namespace has that container's id in its hash, and is recreated when it changes.
"""

from collections.abc import Mapping, Sequence

from sampan.compose.model.hashes import hash_service
from sampan.compose.model.model import ComposeService
from sampan.compose.plan.ordering import SERVICE_MODE
from sampan.errors import NotFound
from sampan.lib.records import replace

CONTAINER_PREFIX = "container:"
_SHARED_RESOURCE_NAMES = {
    "network_mode": "network namespace",
    "ipc": "IPC namespace",
    "pid": "PID namespace",
    "volumes_from": "volume",
}


def resolve_references(
    service: ComposeService, containers: Mapping[str, Sequence[str]]
) -> ComposeService:
    """Replace references to other services by the id of each one's first container.

    Covers `network_mode`, `ipc`, `pid` and `volumes_from`, where a `container:` prefix is dropped.
    Raises NotFound if such a service has no container.
    """

    def get_container_id(key: str, service_name: str) -> str:
        if not containers.get(service_name):
            raise NotFound(
                f"cannot share {_SHARED_RESOURCE_NAMES[key]} with service {service_name}: "
                "container missing"
            )
        return containers[service_name][0]

    def resolve_source(entry: str) -> str:
        if entry.startswith(CONTAINER_PREFIX):
            return entry.removeprefix(CONTAINER_PREFIX)
        service_name, colon, mode = entry.partition(":")
        return get_container_id("volumes_from", service_name) + colon + mode

    modes = {
        key: CONTAINER_PREFIX + get_container_id(key, mode.removeprefix(SERVICE_MODE))
        for key in ("network_mode", "ipc", "pid")
        if (mode := getattr(service, key)).startswith(SERVICE_MODE)
    }
    return replace(service, **modes, volumes_from=tuple(map(resolve_source, service.volumes_from)))


def hash_resolved_service(service: ComposeService) -> str:
    """Return the config hash of a resolved service, as Docker Compose computes it."""
    return hash_service(drop_access_modes(service))


def drop_access_modes(service: ComposeService) -> ComposeService:
    """Remove the modes from `volumes_from`, as Docker Compose does when it resolves the names."""
    sources = tuple(entry.partition(":")[0] for entry in service.volumes_from)
    return replace(service, volumes_from=sources)

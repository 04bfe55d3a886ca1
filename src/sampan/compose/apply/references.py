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

CONTAINER_MODE = "container:"
_SHARED = {
    "network_mode": "network namespace",
    "ipc": "IPC namespace",
    "pid": "PID namespace",
    "volumes_from": "volume",
}


class NothingToShare(NotFound):
    def __init__(self, key: str, other: str) -> None:
        super().__init__(f"cannot share {_SHARED[key]} with service {other}: container missing")


def resolve_references(
    service: ComposeService, containers: Mapping[str, Sequence[str]]
) -> ComposeService:
    """Replace references to other services by their containers' ids. Raises NothingToShare."""
    return replace(
        service,
        network_mode=_resolve_mode(service, "network_mode", containers),
        ipc=_resolve_mode(service, "ipc", containers),
        pid=_resolve_mode(service, "pid", containers),
        volumes_from=tuple(
            _resolve_volumes_from(entry, containers) for entry in service.volumes_from
        ),
    )


def _resolve_mode(
    service: ComposeService, key: str, containers: Mapping[str, Sequence[str]]
) -> str:
    """Return the service's mode `key`, with `service:NAME` turned into `container:ID`."""
    mode: str = getattr(service, key)
    if not mode.startswith(SERVICE_MODE):
        return mode
    other = mode.removeprefix(SERVICE_MODE)
    if not containers.get(other):
        raise NothingToShare(key, other)
    return CONTAINER_MODE + containers[other][0]


def _resolve_volumes_from(entry: str, containers: Mapping[str, Sequence[str]]) -> str:
    """Convert a `volumes_from` entry to the API's `CONTAINER[:mode]` form."""
    if entry.startswith(CONTAINER_MODE):
        return entry.removeprefix(CONTAINER_MODE)
    other, colon, mode = entry.partition(":")
    if not containers.get(other):
        raise NothingToShare("volumes_from", other)
    return containers[other][0] + colon + mode


def hash_resolved_service(service: ComposeService) -> str:
    """Return the config hash of a resolved service, as Docker Compose computes it.

    Docker Compose forgets the access mode of `volumes_from` when it resolves the name.
    """
    sources = tuple(entry.partition(":")[0] for entry in service.volumes_from)
    return hash_service(replace(service, volumes_from=sources))

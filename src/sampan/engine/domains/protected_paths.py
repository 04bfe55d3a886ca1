"""Remember the paths that have a login, so that no shorter match serves them without it.

    <data-root>/domains/guarded.json

A path remains protected while its container is stopped or removed. It becomes public when its
service exists again without that login, or when the owner releases it.
"""

from collections.abc import Sequence
from pathlib import Path

import msgspec
from msgspec import Struct

from sampan.engine.containers.record import Container
from sampan.engine.domains.routes import list_routes
from sampan.errors import DataLoss
from sampan.lib.atomicfile import write_atomic


class ProtectedPath(Struct, frozen=True, order=True):
    """`path` is in lower case, and `service` is the key of the service that has set the login."""

    name: str
    path: str
    project: str
    service: str
    login: str


def plan_protected_paths(
    stored: Sequence[ProtectedPath], containers: Sequence[Container]
) -> list[ProtectedPath]:
    """Return the containers' protected paths, plus the stored paths of absent services, sorted.

    A login for a whole domain is not included. Pure.
    """
    services = {container.service for container in containers}
    protected = {
        (entry.project, entry.name, entry.path): entry
        for entry in stored
        if entry.service not in services
    }
    for container in containers:
        for route in list_routes(container):
            if route.path and route.login is not None:
                path = route.path.lower()
                entry = ProtectedPath(
                    route.name, path, container.project, container.service, route.login
                )
                protected[entry.project, entry.name, entry.path] = entry
    return sorted(protected.values())


def read_protected_paths(file: Path) -> list[ProtectedPath]:
    """Return the stored paths; [] if the file is missing.

    Blocks. Raises DataLoss for a damaged file, and OSError.
    """
    try:
        return msgspec.json.decode(file.read_bytes(), type=list[ProtectedPath])
    except FileNotFoundError:
        return []
    except msgspec.DecodeError as error:
        hint = "remove it once all containers with a login exist"
        raise DataLoss(f"{file} is damaged", hint=hint) from error


def write_protected_paths(file: Path, protected: Sequence[ProtectedPath]) -> None:
    """Store the protected paths, or delete the file if there are none. Blocks."""
    if not protected:
        file.unlink(missing_ok=True)
        return
    file.parent.mkdir(mode=0o700, exist_ok=True)
    write_atomic(file, msgspec.json.encode(protected))

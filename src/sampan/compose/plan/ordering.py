"""The dependencies between services, and the order that follows from them. Pure."""

from collections.abc import Mapping, Sequence

from sampan.compose.apply.conditions import COMPLETED
from sampan.compose.load.selection import NoSuchService
from sampan.compose.model.model import ComposeService, Project
from sampan.errors import InvalidArgument
from sampan.lib.records import replace

SERVICE_MODE = "service:"


class DependencyCycle(InvalidArgument):
    def __init__(self, path: Sequence[str]) -> None:
        super().__init__(f"dependency cycle detected: {' -> '.join(path)}")
        self.last = path[-2]  # the service that closes the cycle


def list_references(service: ComposeService) -> list[str]:
    """Return the services whose containers must exist before this one can be created.

    These are named in `network_mode`, `ipc`, `pid`, `links` and `volumes_from`.
    """
    references = [
        mode.removeprefix(SERVICE_MODE)
        for mode in (service.network_mode, service.ipc, service.pid)
        if mode.startswith(SERVICE_MODE)
    ]
    references += [link.partition(":")[0] for link in service.links]
    references += [
        entry.partition(":")[0]
        for entry in service.volumes_from
        if not entry.startswith("container:")
    ]
    return list(dict.fromkeys(references))


def list_dependencies(service: ComposeService) -> list[str]:
    """Return the services in `depends_on` and those from `list_references`, without duplicates."""
    return list(dict.fromkeys([*service.depends_on, *list_references(service)]))


def order_services(services: Mapping[str, ComposeService]) -> list[str]:
    """Return the services' names, dependencies first. Raises DependencyCycle.

    Dependencies that are not in `services` are ignored.
    """
    ordered: list[str] = []
    path: list[str] = []

    def visit(name: str) -> None:
        if name in ordered or name not in services:
            return
        if name in path:
            raise DependencyCycle([*path[path.index(name) :], name])
        path.append(name)
        for dependency in list_dependencies(services[name]):
            visit(dependency)
        path.pop()
        ordered.append(name)

    for name in services:
        visit(name)
    return ordered


def scale_services(project: Project, counts: Mapping[str, int]) -> Project:
    """Return the project with these replica counts. Raises NoSuchService."""
    services = dict(project.services)
    for name, count in counts.items():
        if name not in services:
            raise NoSuchService(name)
        services[name] = replace(services[name], scale=count)
    return replace(project, services=services)


def is_awaited(project: Project, name: str) -> bool:
    """Return whether another service waits for this service to complete successfully."""
    for service in project.services.values():
        dependency = service.depends_on.get(name)
        if dependency is not None and dependency.condition == COMPLETED:
            return True
    return False

"""Find the databases that `snapshot: true` misses because `depends_on` doesn't name them. Pure."""

import re
from collections.abc import Collection, Mapping

from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import read_snapshot_setting
from sampan.wire.extensions.labels import DOMAIN, read_labels


def list_snapshot_warnings(
    project: Project, updated: Collection[str], mounted: Mapping[str, Collection[str]]
) -> list[str]:
    """Warn of each backend with data that the snapshots of the `updated` services leave out.

    `mounted` has, by service, the volumes of its container, including those of its image. Only
    services with `snapshot: true` count, and only backends that such a service may use and that do
    not depend on it.
    """
    services = project.get_all_services()
    snapshotted = [name for name in updated if read_snapshot_setting(project, name) == "true"]
    covered = {
        dependency
        for name in snapshotted
        for dependency in _list_dependency_closure(services, name)
    }
    covered_data: set[str] = set()
    for name in covered & services.keys():
        covered_data |= _list_data_sources(services[name], mounted)
    warnings = []
    for name in snapshotted:
        for other in services.values():
            uncovered_data = _list_data_sources(other, mounted) - covered_data
            is_dependent = name in _list_dependency_closure(services, other.name)
            is_excluded = uncovered_data and other.name not in covered and not is_dependent
            if is_excluded and _may_use(services[name], other):
                warnings.append(
                    f"the snapshot for the update of {name} won't include the data of "
                    f"{other.name}, so `rollback --with-data` won't restore it. If {name} uses "
                    f"{other.name}, add {other.name} to its depends_on"
                )
    return warnings


def _list_dependency_closure(services: Mapping[str, ComposeService], name: str) -> list[str]:
    """Return a service and its direct and indirect dependencies."""
    reached = [name]
    for current in reached:
        if current in services:
            reached += [
                dependency
                for dependency in services[current].depends_on
                if dependency not in reached
            ]
    return reached


def _list_data_sources(service: ComposeService, mounted: Mapping[str, Collection[str]]) -> set[str]:
    """Return the volumes and the writable bind mounts of a service.

    Read-only mounts and `.sock` paths in its definition are skipped; all of its volumes in
    `mounted` are included. An anonymous volume is named `SERVICE:TARGET`.
    """
    sources = {
        mount.source or f"{service.name}:{mount.target}"
        for mount in service.volumes
        if mount.type in {"volume", "bind"}
        and not (mount.read_only or mount.source.endswith(".sock"))
    }
    return sources | set(filter(None, mounted.get(service.name, ())))


def _may_use(service: ComposeService, other: ComposeService) -> bool:
    """Return whether a service names the other as a host, or is the only public one of the two.

    Its environment values and command are searched for the other's service or container name.
    """
    settings = [*service.environment.values(), *(service.command or ())]
    tokens = {token for text in settings for token in re.split(r"[^\w.-]+", text or "")}
    is_named = other.name in tokens or (
        bool(other.container_name) and other.container_name in tokens
    )
    return is_named or (_is_public(service) and not _is_public(other))


def _is_public(service: ComposeService) -> bool:
    """Return whether the service has ports or a domain label."""
    return bool(service.ports) or DOMAIN in read_labels(service.labels)

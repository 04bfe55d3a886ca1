"""The order in which containers are recreated and restarted. Pure."""

from collections.abc import Callable, Iterable, Sequence

from sampan.engine.containers.kinds import PROJECT_LABEL, make_compose_service_key, make_service_key
from sampan.engine.definitions.model import ContainerDefinition
from sampan.wire.extensions.labels import COMPOSE_PREFIX

Definitions = Sequence[ContainerDefinition]


def sort_for_create(containers: Definitions) -> list[ContainerDefinition]:
    """Keep the order, but put each container before those that refer to it."""
    return _sort_topologically(containers, _list_references)


def sort_for_start(containers: Definitions) -> list[ContainerDefinition]:
    """Sort containers by their last start time, each after its dependencies.

    Dependencies are references to other containers, and Compose's `depends_on`. Containers with
    static IPv4 addresses come first, so that no other container takes such an address.
    """

    def rank(definition: ContainerDefinition) -> tuple[bool, int]:
        endpoints = (definition.Request.NetworkingConfig.EndpointsConfig or {}).values()
        return not any(
            endpoint.IPAMConfig and endpoint.IPAMConfig.IPv4Address for endpoint in endpoints
        ), definition.StartedNs

    def list_dependencies(definition: ContainerDefinition) -> list[str]:
        labels = definition.Request.Labels or {}
        project = labels.get(PROJECT_LABEL, "")
        entries = labels.get(f"{COMPOSE_PREFIX}depends_on", "").split(",")
        needed = [
            make_compose_service_key(project, entry.partition(":")[0]) for entry in entries if entry
        ]
        return [*_list_references(definition), *needed]

    return _sort_topologically(sorted(containers, key=rank), list_dependencies)


def _list_references(definition: ContainerDefinition) -> list[str]:
    """Return the containers named in `container:` modes, `VolumesFrom` and `Links`."""
    host = definition.Request.HostConfig
    modes = (host.NetworkMode, host.IpcMode, host.PidMode)
    references = [mode.partition(":")[2] for mode in modes if mode.startswith("container:")]
    return references + [
        text.partition(":")[0] for text in (*(host.VolumesFrom or ()), *(host.Links or ()))
    ]


def _sort_topologically(
    containers: Definitions, list_dependencies: Callable[[ContainerDefinition], Iterable[str]]
) -> list[ContainerDefinition]:
    """Sort containers after their dependencies, tolerating cycles; otherwise keep the order.

    A dependency is a container name or a service key; unknown ones are ignored.
    """
    by_key: dict[str, list[ContainerDefinition]] = {}
    for container in containers:
        for key in {
            container.Name,
            make_service_key(container.Request.Labels or {}, container.Name),
        }:
            by_key.setdefault(key, []).append(container)
    ordered: dict[str, ContainerDefinition] = {}
    seen: set[str] = set()
    pending = list(reversed(containers))
    while pending:
        seen.add(pending[-1].Name)
        needed = [
            candidate
            for name in list_dependencies(pending[-1])
            for candidate in by_key.get(name, ())
        ]
        if missing := [dependency for dependency in needed if dependency.Name not in seen]:
            pending += missing
        else:
            ordered.setdefault(pending[-1].Name, pending.pop())
    return list(ordered.values())

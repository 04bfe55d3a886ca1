"""The order in which containers are recreated and restarted. Pure."""

from collections.abc import Callable, Iterable, Sequence

from sampan.engine.containers.kinds import PROJECT_LABEL, join_service, name_service
from sampan.engine.definitions.model import ContainerDefinition
from sampan.lib.labels import COMPOSE

Definitions = Sequence[ContainerDefinition]


def order_to_create(containers: Definitions) -> list[ContainerDefinition]:
    """Keep the order, but put each container before those that refer to it."""
    return _order(containers, _list_references)


def order_to_start(containers: Definitions) -> list[ContainerDefinition]:
    """Sort containers by their last start time, each after its dependencies.

    Containers with static IPv4 addresses come first, so that no other container takes such an
    address.
    """

    def rank(definition: ContainerDefinition) -> tuple[bool, int]:
        endpoints = (definition.Request.NetworkingConfig.EndpointsConfig or {}).values()
        return not any(
            end.IPAMConfig and end.IPAMConfig.IPv4Address for end in endpoints
        ), definition.StartedNs

    def list_needs(definition: ContainerDefinition) -> list[str]:
        labels = definition.Request.Labels or {}
        project = labels.get(PROJECT_LABEL, "")
        entries = labels.get(f"{COMPOSE}depends_on", "").split(",")
        needed = [join_service(project, entry.partition(":")[0]) for entry in entries if entry]
        return [*_list_references(definition), *needed]

    return _order(sorted(containers, key=rank), list_needs)


def _list_references(definition: ContainerDefinition) -> list[str]:
    host = definition.Request.HostConfig
    modes = (host.NetworkMode, host.IpcMode, host.PidMode)
    references = [mode.partition(":")[2] for mode in modes if mode.startswith("container:")]
    return references + [
        text.partition(":")[0] for text in (*(host.VolumesFrom or ()), *(host.Links or ()))
    ]


def _order(
    containers: Definitions, list_needs: Callable[[ContainerDefinition], Iterable[str]]
) -> list[ContainerDefinition]:
    """Sort containers after their dependencies, tolerating cycles."""
    known: dict[str, list[ContainerDefinition]] = {}
    for container in containers:
        for key in {container.Name, name_service(container.Request.Labels or {}, container.Name)}:
            known.setdefault(key, []).append(container)
    ordered: dict[str, ContainerDefinition] = {}
    seen: set[str] = set()
    pending = list(reversed(containers))
    while pending:
        seen.add(pending[-1].Name)
        needed = [
            candidate for name in list_needs(pending[-1]) for candidate in known.get(name, ())
        ]
        if missing := [dependency for dependency in needed if dependency.Name not in seen]:
            pending += missing
        else:
            ordered.setdefault(pending[-1].Name, pending.pop())
    return list(ordered.values())

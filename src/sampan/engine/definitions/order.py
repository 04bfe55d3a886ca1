"""The order in which containers are created and started again. Pure."""

from collections.abc import Callable, Iterable, Sequence

from sampan.engine.containers.kinds import PROJECT_LABEL, join_service, name_service
from sampan.engine.definitions.model import ContainerDefinition
from sampan.lib.labels import COMPOSE

Definitions = Sequence[ContainerDefinition]


def order_to_create(containers: Definitions) -> list[ContainerDefinition]:
    """Keep the order, but put each container before those that refer to it."""
    return _order(containers, _list_references)


def order_to_start(containers: Definitions) -> list[ContainerDefinition]:
    """Order containers as they were started, each after those that it needs.

    Those with fixed addresses come first, so that no other container gets such an address.
    """

    def rank(one: ContainerDefinition) -> tuple[bool, int]:
        endpoints = (one.Request.NetworkingConfig.EndpointsConfig or {}).values()
        return not any(
            end.IPAMConfig and end.IPAMConfig.IPv4Address for end in endpoints
        ), one.StartedNs

    def list_needs(one: ContainerDefinition) -> list[str]:
        labels = one.Request.Labels or {}
        project = labels.get(PROJECT_LABEL, "")
        entries = labels.get(f"{COMPOSE}depends_on", "").split(",")
        needed = [join_service(project, entry.partition(":")[0]) for entry in entries if entry]
        return [*_list_references(one), *needed]

    return _order(sorted(containers, key=rank), list_needs)


def _list_references(one: ContainerDefinition) -> list[str]:
    host = one.Request.HostConfig
    modes = (host.NetworkMode, host.IpcMode, host.PidMode)
    found = [mode.partition(":")[2] for mode in modes if mode.startswith("container:")]
    return found + [
        text.partition(":")[0] for text in (*(host.VolumesFrom or ()), *(host.Links or ()))
    ]


def _order(
    containers: Definitions, list_needs: Callable[[ContainerDefinition], Iterable[str]]
) -> list[ContainerDefinition]:
    known: dict[str, list[ContainerDefinition]] = {}
    for one in containers:
        for key in {one.Name, name_service(one.Request.Labels or {}, one.Name)}:
            known.setdefault(key, []).append(one)
    ordered: dict[str, ContainerDefinition] = {}
    seen: set[str] = set()
    pending = list(reversed(containers))
    while pending:
        seen.add(pending[-1].Name)
        needed = [each for name in list_needs(pending[-1]) for each in known.get(name, ())]
        if missing := [each for each in needed if each.Name not in seen]:
            pending += missing
        else:
            ordered.setdefault(pending[-1].Name, pending.pop())
    return list(ordered.values())

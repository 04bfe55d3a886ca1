"""Dependencies between containers: owners of shared namespaces, and targets of links. Pure.

A referenced container may not exist yet, and dependencies may form a cycle.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.lib.ids import ContainerId
from sampan.network.model import BRIDGE
from sampan.wire.containers import HostSettings, parse_container_mode
from sampan.wire.extensions.labels import COMPOSE_PREFIX, EGRESS

FindContainer = Callable[[str], Container | None]


def get_namespace_owner(host: HostSettings) -> str:
    """Return the container whose network, or else PID or IPC namespace, is shared; "" if none."""
    names = map(parse_container_mode, (host.NetworkMode, host.PidMode, host.IpcMode))
    return next(filter(None, names), "")


def replace_namespace_owner(host: HostSettings, new_owner: str) -> HostSettings:
    """Return the settings with `new_owner` in each mode that names the current namespace owner."""
    old_mode = f"container:{get_namespace_owner(host)}"
    changes: dict[str, Any] = {  # mypy can't match the keys with the fields
        mode: f"container:{new_owner}"
        for mode in ("NetworkMode", "PidMode", "IpcMode")
        if getattr(host, mode) == old_mode
    }
    return replace(host, **changes)


def is_reconnecting(container: Container) -> bool:
    """Return whether the container is to start again in its owner's new namespace.

    A user's stop cancels that.
    """
    share = container.share
    return share is not None and share.reconnecting and not container.state.manually_stopped


def list_dependencies(container: Container, find: FindContainer) -> Iterator[Container]:
    """Yield the existing containers whose namespaces this one shares or that it links to.

    Links count only on the default bridge. A container may be yielded more than once.
    """
    host = container.host
    names = [parse_container_mode(mode) for mode in (host.NetworkMode, host.IpcMode, host.PidMode)]
    if BRIDGE in container.networks:
        names += [link.container_id for link in container.links]
    for name in names:
        if name and (dependency := find(name)) is not None:
            yield dependency


def find_network_owner(container: Container, find: FindContainer) -> Container | None:
    """Follow `--network container:` references to the owner of the network namespace.

    The owner may be the container itself. Returns None if a referenced container does not exist.
    """
    owner: Container | None = container
    seen: set[ContainerId] = set()
    while owner and owner.id not in seen and (name := parse_container_mode(owner.host.NetworkMode)):
        seen.add(owner.id)
        owner = find(name)
    return owner


def is_egress_restricted(container: Container, find: FindContainer) -> bool:
    """Return whether the container or the owner of its network has an egress allowlist."""
    owner = find_network_owner(container, find) or container
    return EGRESS in container.control_labels or EGRESS in owner.control_labels


def depends_on(container: Container, dependency_id: ContainerId, find: FindContainer) -> bool:
    """Return whether the container depends on `dependency_id`, directly or transitively."""
    seen: set[ContainerId] = set()
    pending = [container]
    while pending:
        for dependency in list_dependencies(pending.pop(), find):
            if dependency.id == dependency_id:
                return True
            if dependency.id not in seen:
                seen.add(dependency.id)
                pending.append(dependency)
    return False


def list_stopped_dependencies(container: Container, find: FindContainer) -> Collection[Container]:
    """Return the containers that this one must wait for: stopped, and not dependent on it."""
    stopped = {
        dependency.id: dependency
        for dependency in list_dependencies(container, find)
        if not dependency.state.pid
        and dependency.id != container.id
        and not depends_on(dependency, container.id, find)
    }
    return stopped.values()


def map_dependencies(
    containers: Sequence[Container], find: FindContainer
) -> dict[ContainerId, set[ContainerId]]:
    """Map each container to those that it uses, by namespaces, links or Compose's `depends_on`."""
    services: defaultdict[tuple[str, str], set[ContainerId]] = defaultdict(set)
    for container in containers:
        if name := container.control_labels.get(f"{COMPOSE_PREFIX}service"):
            services[container.control_labels.get(f"{COMPOSE_PREFIX}project", ""), name].add(
                container.id
            )
    graph: dict[ContainerId, set[ContainerId]] = {}
    for container in containers:
        project = container.control_labels.get(f"{COMPOSE_PREFIX}project", "")
        entries = container.control_labels.get(f"{COMPOSE_PREFIX}depends_on", "").split(",")
        service_ids = (services[project, entry.partition(":")[0]] for entry in entries)
        graph[container.id] = {
            dependency.id for dependency in list_dependencies(container, find)
        }.union(*service_ids) - {container.id}
    return graph


def group_in_stop_order(
    containers: Sequence[Container], find: FindContainer
) -> Iterator[Sequence[Container]]:
    """Yield groups of containers, dependents first; a cycle and its dependencies are one group."""
    graph = map_dependencies(containers, find)
    remaining = {container.id: container for container in containers}
    while remaining:
        required = set[ContainerId]().union(*(graph[identifier] for identifier in remaining))
        group = [member for member in remaining.values() if member.id not in required] or list(
            remaining.values()
        )
        yield group
        for member in group:
            del remaining[member.id]

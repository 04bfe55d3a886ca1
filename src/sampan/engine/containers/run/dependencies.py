"""Dependencies between containers: owners of shared namespaces, and targets of links. Pure.

A referenced container may not exist yet, and dependencies may form a cycle.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from typing import Any

from msgspec.structs import replace

from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container
from sampan.lib.ids import ContainerId
from sampan.lib.labels import COMPOSE
from sampan.network.model import BRIDGE
from sampan.wire.containers import HostSettings

Find = Callable[[str], Container | None]


def name_owner(host: HostSettings) -> str:
    """Return the container whose network, or else PID or IPC namespace, is shared; "" if none."""
    names = map(parse_container_mode, (host.NetworkMode, host.PidMode, host.IpcMode))
    return next(filter(None, names), "")


def change_owner(host: HostSettings, heir: str) -> HostSettings:
    """Return the settings with `new_owner` replacing the namespace owner."""
    former = f"container:{name_owner(host)}"
    changes: dict[str, Any] = {  # mypy can't match the keys with the fields
        mode: f"container:{heir}"
        for mode in ("NetworkMode", "PidMode", "IpcMode")
        if getattr(host, mode) == former
    }
    return replace(host, **changes)


def is_reconnecting(container: Container) -> bool:
    """Return whether the container is to start again in its owner's new namespace."""
    share = container.share
    return share is not None and share.reconnecting and not container.state.manually_stopped


def list_owners(container: Container, find: Find) -> Iterator[Container]:
    """Yield the existing containers whose namespaces this one shares or that it links to."""
    host = container.host
    names = [parse_container_mode(mode) for mode in (host.NetworkMode, host.IpcMode, host.PidMode)]
    if BRIDGE in container.networks:
        names += [link.container_id for link in container.links]
    for name in names:
        if name and (owner := find(name)) is not None:
            yield owner


def find_network_owner(container: Container, find: Find) -> Container | None:
    """Follow `--network container:` references to the owner of the network namespace.

    The owner may be the container itself. Returns None if a referenced container does not exist.
    """
    owner: Container | None = container
    seen: set[ContainerId] = set()
    while owner and owner.id not in seen and (name := parse_container_mode(owner.host.NetworkMode)):
        seen.add(owner.id)
        owner = find(name)
    return owner


def needs(container: Container, other: ContainerId, find: Find) -> bool:
    """Return whether the container depends on `dependency_id`, directly or transitively."""
    seen: set[ContainerId] = set()
    pending = [container]
    while pending:
        for owner in list_owners(pending.pop(), find):
            if owner.id == other:
                return True
            if owner.id not in seen:
                seen.add(owner.id)
                pending.append(owner)
    return False


def list_missing_owners(container: Container, find: Find) -> Collection[Container]:
    """Return the containers that this one must wait for: stopped, and not dependent on it."""
    owners = {
        owner.id: owner
        for owner in list_owners(container, find)
        if not owner.state.pid and owner.id != container.id and not needs(owner, container.id, find)
    }
    return owners.values()


def map_dependencies(
    containers: Sequence[Container], find: Find
) -> dict[ContainerId, set[ContainerId]]:
    """Map each container to those that it uses, by namespaces, links or Compose's `depends_on`."""
    services: defaultdict[tuple[str, str], set[ContainerId]] = defaultdict(set)
    for container in containers:
        if name := container.own_labels.get(f"{COMPOSE}service"):
            services[container.own_labels.get(f"{COMPOSE}project", ""), name].add(container.id)
    uses: dict[ContainerId, set[ContainerId]] = {}
    for container in containers:
        project = container.own_labels.get(f"{COMPOSE}project", "")
        entries = container.own_labels.get(f"{COMPOSE}depends_on", "").split(",")
        named = (services[project, entry.partition(":")[0]] for entry in entries)
        uses[container.id] = {owner.id for owner in list_owners(container, find)}.union(*named) - {
            container.id
        }
    return uses


def group_to_stop(containers: Sequence[Container], find: Find) -> Iterator[Sequence[Container]]:
    """Yield groups of containers, dependents first; a cycle and its dependencies are one group."""
    uses = map_dependencies(containers, find)
    left = {container.id: container for container in containers}
    while left:
        used = set[ContainerId]().union(*(uses[identifier] for identifier in left))
        group = [member for member in left.values() if member.id not in used] or list(left.values())
        yield group
        for member in group:
            del left[member.id]

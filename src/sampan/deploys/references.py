"""Find and rewrite the references between the containers of a target. Pure.

A *unit* is a container that is being replaced, together with the new containers that share its
namespaces or volumes. They switch together, or the old containers all run again.
"""

from collections.abc import Callable, Iterable
from typing import Any

from msgspec.structs import replace

from sampan.wire.containers import (
    CreateRequest,
    HostSettings,
    NetworkingRequest,
    parse_container_mode,
)
from sampan.wire.projects.deploys import DeployTarget, TargetAction, TargetService

NAMESPACE_MODES = ("NetworkMode", "PidMode", "IpcMode")


def list_shared(host: HostSettings) -> set[str]:
    """Return the containers whose namespaces or volumes these settings use."""
    names = {parse_container_mode(getattr(host, mode)) or "" for mode in NAMESPACE_MODES}
    names |= {source.partition(":")[0] for source in host.VolumesFrom or ()}
    return names - {""}


def rewrite_shared(host: HostSettings, rewrite: Callable[[str], str]) -> HostSettings:
    """Return the settings with each container of `list_shared` rewritten."""
    changes: dict[str, Any] = {}  # mypy can't match the keys with the fields
    for mode in NAMESPACE_MODES:
        if name := parse_container_mode(getattr(host, mode)):
            changes[mode] = f"container:{rewrite(name)}"
    if host.VolumesFrom:
        sources = [source.partition(":") for source in host.VolumesFrom]
        changes["VolumesFrom"] = [rewrite(name) + colon + mode for name, colon, mode in sources]
    return replace(host, **changes)


def drop_future_references(config: CreateRequest, target: DeployTarget) -> CreateRequest:
    """Return a request that can be checked before the containers that it refers to exist.

    If it refers to one, all namespace modes, `VolumesFrom`, links and endpoints are cleared.
    """
    host = config.HostConfig
    names = list_shared(host) | {link.partition(":")[0] for link in host.Links or ()}
    if target.Networks:  # a fixed address may be in a subnet that doesn't exist yet
        config = replace(config, NetworkingConfig=NetworkingRequest())
    if names.isdisjoint(
        member.Name
        for member in target.containers
        if member.Action in {TargetAction.CREATE, TargetAction.RECREATE}
    ):
        return config
    host = replace(host, NetworkMode="", PidMode="", IpcMode="", VolumesFrom=None, Links=None)
    return replace(config, HostConfig=host, NetworkingConfig=NetworkingRequest())


def list_owners(target: DeployTarget, service: TargetService) -> set[str]:
    """Return the services whose namespaces or volumes a service's new containers use."""
    names: set[str] = set()
    for container in service.Containers:
        if container.Template:
            names |= list_shared(container.Template.Config.HostConfig)
    return _list_services(target, names)


def list_linked(target: DeployTarget, service: TargetService) -> set[str]:
    """Return the services to which a service's new containers link."""
    links: list[str] = []
    for container in service.Containers:
        if container.Template:
            links += container.Template.Config.HostConfig.Links or ()
    return _list_services(target, {link.partition(":")[0] for link in links})


def _list_services(target: DeployTarget, names: set[str]) -> set[str]:
    """Return the target's services that have a container with one of these names."""
    return {
        service.Name
        for service in (target.Services if names else ())
        if any(container.Name in names for container in service.Containers)
    }


def list_dependencies(target: DeployTarget, service: TargetService) -> set[str]:
    """Return the target's services that this one needs: by `depends_on`, sharing or links."""
    target_services = {other.Name for other in target.Services}
    declared = {dependency.Service for dependency in service.DependsOn} & target_services
    return declared | list_owners(target, service) | list_linked(target, service)


def collect_reachable(start: Iterable[str], edges: Callable[[str], Iterable[str]]) -> set[str]:
    """Return the given nodes of a graph, and all nodes that can be reached from them."""
    reached = set(start)
    pending = list(reached)
    while pending:
        unseen = set(edges(pending.pop())) - reached
        reached |= unseen
        pending += unseen
    return reached


def map_units(target: DeployTarget) -> dict[str, str]:
    """Map each service that is replaced as part of a unit to the service that owns the unit.

    An owner has a single container, with the action REPLACE. A member has only new containers, no
    `pre_start` hook, and is not a migration.

    A service that must wait for something that comes after the owner can't join. The reconnector
    moves its old container to the new owner, and the service is replaced afterwards.
    """
    services = {service.Name: service for service in target.Services}
    dependencies = {service.Name: list_dependencies(target, service) for service in target.Services}
    units: dict[str, str] = {}
    for service in target.Services:
        is_new = all(container.is_new for container in service.Containers)
        if not is_new or service.IsMigration or service.Hooks.PreStart:
            continue
        for owner in sorted(units.get(name, name) for name in list_owners(target, service)):
            actions = [container.Action for container in services[owner].Containers]
            outside = {
                name for name in dependencies[service.Name] if units.get(name, name) != owner
            }
            if actions == [TargetAction.REPLACE] and owner not in collect_reachable(
                outside, dependencies.__getitem__
            ):
                units[service.Name] = owner
                dependencies[owner] |= outside
                break
    return units

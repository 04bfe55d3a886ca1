"""Plans what happens to the containers outside a command's selection. Pure.

A network can only be replaced without its containers. Running containers that the plan would
otherwise leave alone are therefore stopped first, and resumed afterwards in dependency order. They
keep their configuration. One-off containers and job runs are never stopped, since a restart would
repeat their work: they are reconnected while they run.
"""

from collections.abc import Mapping, Sequence

from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.actions import ActionKind, PlanAction, Subject, collect_ids
from sampan.compose.plan.observe import ObservedContainer, ObservedProject
from sampan.compose.plan.ordering import SERVICE_MODE, list_dependencies, order_services
from sampan.errors import Conflict
from sampan.lib.records import replace

_START_KINDS = frozenset({ActionKind.START, ActionKind.REPLACE, ActionKind.RESTART})


def check_replaced_volumes(
    project: Project, observed: ObservedProject, actions: Sequence[PlanAction]
) -> None:
    """Raise Conflict if replacing a volume would remove the container of an unselected service."""
    for volume in _list_recreated(actions, Subject.VOLUME):
        for container in observed.containers:
            if volume.name in container.volumes and container.service in project.disabled_services:
                raise Conflict(
                    f"cannot recreate volume {volume.name}: service {container.service} uses it "
                    "and is not selected",
                    hint=f"add {container.service} to the command, or leave out --yes",
                )


def add_network_restarts(
    project: Project, observed: ObservedProject, actions: Sequence[PlanAction]
) -> list[PlanAction]:
    """Return the actions plus a stop and a resume of each other user of a replaced network.

    The stops come first, and the network's recreation waits for them and for all removals.
    """
    networks = _list_recreated(actions, Subject.NETWORK)
    if not networks:
        return list(actions)
    services = project.get_all_services()
    network_ids = {observed.networks[network.name].id for network in networks}
    changed = {
        action.container.id
        for action in actions
        if action.container is not None and action.kind is not ActionKind.KEEP
    }
    stops = [
        PlanAction(
            kind=ActionKind.SUSPEND,
            subject=Subject.CONTAINER,
            name=container.name,
            reason="its network is replaced",
            key=container.service,
            container=container,
        )
        for container in _list_affected(services, observed, network_ids)
        if container.id not in changed
    ]
    stops = [_order_stop(stop, stops, services) for stop in stops]
    actions = [
        _order_stop(action, stops, services) if action.kind is ActionKind.STOP else action
        for action in actions
    ]
    removals = [action for action in actions if action.kind is ActionKind.REMOVE]
    before_networks = collect_ids([*stops, *removals])
    actions = [
        replace(action, after=action.after | before_networks) if action in networks else action
        for action in actions
    ]
    starts = [action for action in actions if action.kind in _START_KINDS]
    preparations = [action for action in actions if action.kind not in _START_KINDS]
    resumes = [
        replace(
            stop,
            kind=ActionKind.RESUME,
            reason="it was stopped for its network",
            after=collect_ids(preparations),
        )
        for stop in stops
    ]
    return [*stops, *preparations, *_order_starts(services, starts, resumes)]


def _list_recreated(actions: Sequence[PlanAction], subject: Subject) -> list[PlanAction]:
    return [
        action
        for action in actions
        if action.subject is subject and action.kind is ActionKind.RECREATE
    ]


def _list_affected(
    services: Mapping[str, ComposeService], observed: ObservedProject, network_ids: set[str]
) -> list[ObservedContainer]:
    """Return the running containers on these networks, and those that share their namespaces.

    All running replicas of an affected service count, except one-off containers and job runs.
    """
    running = [
        container
        for container in observed.containers
        if container.is_running and not (container.oneoff or container.is_job_run)
    ]
    owners = {container.service for container in running if container.networks & network_ids}
    for name in order_services(services):
        modes = (services[name].network_mode, services[name].ipc, services[name].pid)
        if any(f"{SERVICE_MODE}{owner}" in modes for owner in owners):
            owners.add(name)
    return [container for container in running if container.service in owners]


def _list_transitive_dependencies(services: Mapping[str, ComposeService], name: str) -> set[str]:
    """Return a service's direct and indirect dependencies; an orphan has none."""
    dependencies: set[str] = set()
    for dependency in list_dependencies(services[name]) if name in services else ():
        dependencies |= {dependency, *_list_transitive_dependencies(services, dependency)}
    return dependencies


def _order_stop(
    stop: PlanAction, stops: Sequence[PlanAction], services: Mapping[str, ComposeService]
) -> PlanAction:
    """Return the stop, ordered after the stops of the services that depend on its service."""
    dependents = [
        other for other in stops if stop.key in _list_transitive_dependencies(services, other.key)
    ]
    return replace(stop, after=stop.after | collect_ids(dependents))


def _order_starts(
    services: Mapping[str, ComposeService],
    starts: Sequence[PlanAction],
    resumes: Sequence[PlanAction],
) -> list[PlanAction]:
    """Order each resume after its dependencies, and the plan's starts after all other resumes.

    With `--no-deps`, the selected services no longer list their dependencies.
    """
    started = {start.key for start in starts}
    independent: list[PlanAction] = []
    dependent: list[PlanAction] = []
    for resume in resumes:
        dependencies = _list_transitive_dependencies(services, resume.key)
        after = collect_ids(action for action in (*starts, *resumes) if action.key in dependencies)
        group = dependent if dependencies & started else independent
        group.append(replace(resume, after=resume.after | after))
    starts = [replace(start, after=start.after | collect_ids(independent)) for start in starts]
    return [*independent, *starts, *dependent]

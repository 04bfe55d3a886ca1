"""Compare observed and desired state, and list the needed actions with reasons. Pure.

    networks, volumes -> containers of each service, dependencies first -> starts

A container is recreated if its config hash, image, networks or volumes differ from the desired
ones, if the container whose namespace it shares is recreated, or on demand. A service's containers
beyond the desired replica count are removed, outdated and high-numbered ones first. Services with
`depends_on: restart: true` are stopped before their dependency is replaced, and started again.

Everything is created before anything is started, so a mistake in the last service is found while
the first service still runs its old configuration. A rolling update (`replace`) is ordered like a
start, after its dependencies. Replicas are updated one at a time.
"""

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum

from sampan.compose.apply.translate import make_replica_name
from sampan.compose.model.labels import HOOK
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.model.updates import is_updated_by_engine, shares_volumes
from sampan.compose.plan.actions import ActionKind, PlanAction, ProjectPlan, Subject, collect_ids
from sampan.compose.plan.differences import ContainerComparison, list_image_tag_warnings
from sampan.compose.plan.observe import (
    ObservedContainer,
    ObservedProject,
    check_migrations_finished,
)
from sampan.compose.plan.ordering import (
    SERVICE_MODE,
    is_awaited,
    list_dependencies,
    list_references,
    order_services,
)
from sampan.compose.plan.resources import plan_resources
from sampan.compose.plan.unselected import add_network_restarts, check_replaced_volumes
from sampan.errors import Conflict, InvalidArgument
from sampan.lib.records import LightRecord, replace
from sampan.wire.projects.commands import format_discard_command


class Recreate(StrEnum):
    DIVERGED = "diverged"
    FORCE = "force"
    NEVER = "never"


class PlanOptions(LightRecord, frozen=True, kw_only=True):
    """Options of a plan. `selected` are the named services (empty: all), the rest dependencies.

    Containers of `untouched` services are unchanged, but their networks and volumes are created.
    """

    selected: frozenset[str] = frozenset()
    untouched: frozenset[str] = frozenset()
    recreate: Recreate = Recreate.DIVERGED
    recreate_dependencies: Recreate = Recreate.DIVERGED
    remove_orphans: bool = False
    recreate_volumes: bool = False
    start: bool = True
    rolling: bool = False
    atomic: bool = False
    can_replace_units: bool = False  # a unit is a group of containers that share resources


def plan_up(project: Project, observed: ObservedProject, options: PlanOptions) -> ProjectPlan:
    """Plan the actions that bring the project up.

    Raises Conflict if a running update, a migration or an unselected volume user blocks the plan,
    InvalidArgument if a service with `container_name` is scaled, and `plan_resources` errors.
    """
    resources = plan_resources(project, observed, recreate_volumes=options.recreate_volumes)
    check_replaced_volumes(project, observed, resources.actions)
    orphans = find_orphans(project, observed)
    builder = _PlanBuilder(project, observed, options, resources.actions)
    for name in order_services(project.services):
        if name not in options.untouched:
            builder.add_service(project.services[name])
    if builder.has_rolling_updates():
        awaited = [name for name in project.services if is_awaited(project, name)]
        check_migrations_finished(observed.containers, awaited)
    stops = builder.stop_dependents()
    removed_orphans = orphans if options.remove_orphans else ()
    removals = [
        _make_container_action(container, ActionKind.REMOVE, "its service is no longer defined")
        for container in removed_orphans
    ]
    actions = [*removals, *(action for action in builder.actions if action.id in stops)]
    actions += [replace(action, after=action.after | stops) for action in resources.actions]
    actions += [action for action in builder.actions if action.id not in stops]
    actions = _order_name_reuse(actions)
    if options.start:
        actions += builder.plan_starts(collect_ids(removals))
    actions = add_network_restarts(project, observed, actions)
    kept_orphans = () if options.remove_orphans else orphans
    warnings = (*resources.warnings, *dict.fromkeys(builder.warnings))
    return ProjectPlan(actions=tuple(actions), orphans=kept_orphans, warnings=warnings)


def plan_starts(project: Project, stopped: Sequence[ObservedContainer]) -> ProjectPlan:
    """Plan only the starts of these containers, dependencies first."""
    builder = _PlanBuilder(project, ObservedProject(), PlanOptions(), ())
    builder.actions = [
        _make_container_action(container, ActionKind.KEEP, "") for container in stopped
    ]
    return ProjectPlan(actions=tuple(builder.plan_starts(frozenset())))


def _order_name_reuse(actions: list[PlanAction]) -> list[PlanAction]:
    """Order each creation after the action that frees the container's name.

    Only `after` changes, not the list's order. A dependency that would form a cycle is skipped.
    """
    holders = {
        action.container.name: action
        for action in actions
        if action.container is not None
        and (action.kind is ActionKind.REMOVE or action.name != action.container.name)
    }
    waits: dict[str, str] = {}
    ordered = []
    for action in actions:
        holder = holders.get(action.name)
        if (
            action.kind in {ActionKind.CREATE, ActionKind.RECREATE}
            and holder
            and holder.id != action.id
        ):
            if _is_waiting_for(waits, holder.id, action.id):
                ordered.append(action)  # the containers swap names: no order works
                continue
            waits[action.id] = holder.id
            action = replace(action, after=action.after | {holder.id})
        ordered.append(action)
    return ordered


def _is_waiting_for(waits: Mapping[str, str], start: str, end: str) -> bool:
    """Return whether following the `waits` links from `start` reaches `end`."""
    while start in waits and start != end:
        start = waits[start]
    return start == end


def find_orphans(project: Project, observed: ObservedProject) -> tuple[ObservedContainer, ...]:
    """Return the containers of undefined services, and exited one-off containers."""
    services = project.get_all_services()
    return tuple(
        container
        for container in observed.containers
        if (
            container.state in {"exited", "dead"}
            if container.oneoff and HOOK not in container.labels
            else container.service not in services
        )
    )


def _make_container_action(
    container: ObservedContainer, kind: ActionKind, reason: str, name: str = ""
) -> PlanAction:
    """Return an action on an existing container; `name` is its name after the action."""
    return PlanAction(
        kind=kind,
        subject=Subject.CONTAINER,
        name=name or container.name,
        reason=reason,
        key=container.service,
        number=container.number,
        container=container,
    )


class _PlanBuilder:
    """A collector of one plan's actions, service by service in dependency order."""

    def __init__(
        self,
        project: Project,
        observed: ObservedProject,
        options: PlanOptions,
        resources: tuple[PlanAction, ...],
    ) -> None:
        self._project = project
        self._observed = observed
        self._options = options
        self._creations: dict[str, list[PlanAction]] = {}  # creations and replacements by service
        self._keep_actions: dict[str, list[PlanAction]] = {}
        self._resource_action_ids = collect_ids(resources)
        self._replaced_networks = {
            action.key
            for action in resources
            if action.subject is Subject.NETWORK and action.kind is ActionKind.RECREATE
        }
        self._comparison = ContainerComparison(project, observed, resources)
        self._replaced_volumes = {
            action.name
            for action in resources
            if action.subject is Subject.VOLUME and action.kind is ActionKind.RECREATE
        }
        # By service; ordered with the starts.
        self._rolling_actions: dict[str, list[PlanAction]] = {}
        self.actions: list[PlanAction] = []
        self.warnings: list[str] = []

    def add_service(self, service: ComposeService) -> None:
        """Plan to keep, recreate, remove and create containers for a service's replicas.

        Raises InvalidArgument if a service with `container_name` has several replicas, and Conflict
        if another command is updating one of its containers.
        """
        replicas = service.replicas
        if replicas > 1 and service.container_name:
            raise InvalidArgument(
                f'WARNING: The "{service.name}" service is using the custom container name '
                f'"{service.container_name}". Docker requires each container to have a unique '
                "name. Remove the custom name to scale the service"
            )
        existing = self._observed.list_replicas(service.name)
        reasons = {
            container.id: self._explain_recreation(service, container) for container in existing
        }
        existing.sort(key=lambda container: (bool(reasons[container.id]), container.number))
        scale_reason = f"the service is scaled to {replicas}"
        removals = [
            _make_container_action(container, ActionKind.REMOVE, scale_reason)
            for container in existing[replicas:]
        ]
        self.actions += removals
        for container in existing[:replicas]:
            self._add_existing(service, container, reasons[container.id], collect_ids(removals))
        highest = max((container.number for container in existing), default=0)
        for number in range(highest + 1, highest + 1 + replicas - len(existing)):
            name = make_replica_name(self._project, service, number)
            self._add_creation(service, ActionKind.CREATE, name, "it doesn't exist", number=number)

    def has_rolling_updates(self) -> bool:
        return bool(self._rolling_actions)

    def _explain_recreation(self, service: ComposeService, container: ObservedContainer) -> str:
        """Return why the container must be recreated, or "" if it can be kept.

        Raises Conflict if another command is updating it, unless recreation is disabled.
        """
        selected = self._options.selected
        policy = self._options.recreate
        if selected and service.name not in selected:
            policy = self._options.recreate_dependencies
        if policy is Recreate.NEVER:
            return ""
        if container.id in self._observed.updating:
            raise Conflict(
                f"an update of {container.name} is still running, "
                "and will continue in the background: try again when it has finished",
                hint=f"if it hangs: {format_discard_command(self._project.name)}",
            )
        if policy is Recreate.FORCE:
            return "recreation is forced"
        return self._comparison.find_recreate_reason(service, container)

    def _add_existing(
        self,
        service: ComposeService,
        container: ObservedContainer,
        reason: str,
        removal_ids: frozenset[str],
    ) -> None:
        """Plan to update or recreate a container if there is a `reason`, or else to keep it.

        A container that still has an interim name is renamed. May add warnings.
        """
        name = make_replica_name(self._project, service, container.number)
        if reason and container.image_label not in {"", container.image}:
            self.warnings += list_image_tag_warnings(self._project, service, container)
        if reason and self._should_roll(service, container, name):
            update = _make_container_action(container, ActionKind.REPLACE, reason)
            self._rolling_actions.setdefault(service.name, []).append(update)
            self._comparison.replaced.add(service.name)
            return
        if reason:
            self._add_creation(service, ActionKind.RECREATE, name, reason, container=container)
            return
        if re.fullmatch(rf"[0-9a-f]{{12}}_{re.escape(name)}", container.name):  # an interim name
            rename = _make_container_action(
                container, ActionKind.RENAME, "a previous replacement was interrupted", name
            )
            # The old container may still exist and hold the name.
            self.actions.append(replace(rename, after=removal_ids))
        keep = _make_container_action(
            container, ActionKind.KEEP, f"it is up to date and {container.state}", name
        )
        self.actions.append(keep)
        self._keep_actions.setdefault(service.name, []).append(keep)

    def _should_roll(
        self, service: ComposeService, container: ObservedContainer, name: str
    ) -> bool:
        """Return whether to use a rolling update; warn if one is requested but impossible.

        Only a running container is rolled, and only if the plan starts containers. The blockers
        are a new name, a replaced network or volume, replicas that write to one volume without
        `share-volumes`, and namespaces or volumes shared between services.
        """
        is_requested = is_updated_by_engine(
            self._project, service, by_default=self._options.rolling
        )
        if not (is_requested and container.is_running and self._options.start):
            return False
        without_links = (
            replace(other, links=()) for other in self._project.get_all_services().values()
        )
        sharers = [other.name for other in without_links if service.name in list_references(other)]
        if self._options.can_replace_units and service.replicas == 1:
            sharers = [
                name
                for name in sharers
                if name not in self._project.services and self._observed.list_replicas(name)
            ]
        blockers = {
            "its container gets a different name": name != container.name,
            "its network is replaced": service.name in self._list_disconnected(),
            "its volume is replaced": bool(self._replaced_volumes & container.volumes),
            "its replicas write to the same volume, and share-volumes isn't set": (
                len(self._observed.list_replicas(service.name)) > 1
                and not shares_volumes(self._project, service)
                and any(
                    volume.source
                    and not volume.read_only
                    and volume.type in {"volume", "bind"}
                    and not volume.source.endswith(".sock")
                    for volume in service.volumes
                )
            ),
            "other services share its namespaces or volumes": bool(sharers),
            "it shares resources with a replaced service": not self._creations.keys().isdisjoint(
                list_references(replace(service, links=()))
            ),
        }
        blocker = next((text for text, applies in blockers.items() if applies), "")
        if blocker:
            self.warnings.append(f"{service.name} is recreated without a rolling update: {blocker}")
        return not blocker

    def _add_creation(
        self,
        service: ComposeService,
        kind: ActionKind,
        name: str,
        reason: str,
        *,
        number: int = 0,
        container: ObservedContainer | None = None,
    ) -> None:
        """Plan a container's creation or recreation, and mark its service as replaced.

        The action runs after all network and volume actions, and after the creations of the
        services that it refers to.
        """
        after = set(self._resource_action_ids)
        for other in list_references(service):
            after |= collect_ids(self._creations.get(other, ()))
        action = PlanAction(
            kind=kind,
            subject=Subject.CONTAINER,
            name=name,
            reason=reason,
            key=service.name,
            number=container.number if container else number,
            container=container,
            after=frozenset(after),
        )
        self.actions.append(action)
        self._creations.setdefault(service.name, []).append(action)
        self._comparison.replaced.add(service.name)

    def _list_disconnected(self) -> set[str]:
        """Return the services on a replaced network, and those that share their namespaces."""
        disconnected: set[str] = set()
        for name in order_services(self._project.services):
            service = self._project.services[name]
            modes = (service.network_mode, service.ipc, service.pid)
            shared = {mode.removeprefix(SERVICE_MODE) for mode in modes}
            if self._replaced_networks & service.networks.keys() or shared & disconnected:
                disconnected.add(name)
        return disconnected

    def stop_dependents(self) -> frozenset[str]:
        """Plan to stop containers that must restart with a recreated dependency or network.

        Returns the IDs of the stop actions. Also plans the restarts that follow rolling updates.
        """
        disconnected = self._list_disconnected()
        replaced = {
            name
            for name, actions in self._creations.items()
            if any(action.kind is ActionKind.RECREATE for action in actions)
        }
        stops: list[PlanAction] = []
        for name, keep_actions in self._keep_actions.items():
            service = self._project.services[name]
            causes = [
                other
                for other, dependency in service.depends_on.items()
                if dependency.restart and other in replaced
            ]
            causes += ["its network"] if name in disconnected else []
            if not causes:
                self._restart_after_rolling(service)
                continue
            for action in keep_actions:
                if action.container is not None and action.container.is_running:
                    reason = f"it restarts with {causes[0]}"
                    stops.append(replace(action, kind=ActionKind.STOP, reason=reason))
        if not stops:
            return frozenset()
        stopped = {stop.name for stop in stops}
        self.actions = [
            action
            for action in self.actions
            if not (action.kind is ActionKind.KEEP and action.name in stopped)
        ]
        stop_ids = collect_ids(stops)
        self.actions = stops + [
            replace(action, after=action.after | stop_ids)
            if action.kind is ActionKind.RECREATE
            else action
            for action in self.actions
        ]
        return stop_ids

    def _restart_after_rolling(self, service: ComposeService) -> None:
        """Plan restarts of a service's running containers, after a dependency's rolling update."""
        dependencies = service.depends_on.items()
        cause = next(
            (
                other
                for other, dependency in dependencies
                if dependency.restart and other in self._rolling_actions
            ),
            "",
        )
        for action in self._keep_actions[service.name] if cause else ():
            if action.container is not None and action.container.is_running:
                self.actions.remove(action)
                self._rolling_actions.setdefault(service.name, []).append(
                    replace(action, kind=ActionKind.RESTART, reason=f"it restarts with {cause}")
                )

    def plan_starts(self, removal_ids: frozenset[str]) -> list[PlanAction]:
        """Return the starts and rolling updates, after all other actions, dependencies first."""
        prerequisites = collect_ids(
            action for action in self.actions if action.kind is not ActionKind.KEEP
        )
        prerequisites |= self._resource_action_ids | removal_ids
        by_service: dict[str, list[PlanAction]] = {}
        for action in self.actions:
            if _needs_start(action):
                by_service.setdefault(action.key, []).append(action)
        start_actions: dict[str, list[PlanAction]] = {}
        for name in order_services(self._project.services):
            after = set(prerequisites)
            for other in list_dependencies(self._project.services[name]):
                after |= collect_ids(start_actions.get(other, ()))
            start_actions[name] = [
                replace(
                    action,
                    kind=ActionKind.START,
                    reason=self._explain_start(action),
                    after=frozenset(after),
                )
                for action in by_service.get(name, ())
            ]
            for action in self._rolling_actions.get(name, ()):
                start_actions[name].append(
                    replace(action, after=collect_ids(start_actions[name]) | after)
                )
        return [action for actions in start_actions.values() for action in actions]

    def _explain_start(self, action: PlanAction) -> str:
        """Return the reason why the action's container must be started."""
        if action.kind in {ActionKind.CREATE, ActionKind.RECREATE}:
            return "it is new"
        if action.kind is ActionKind.STOP:
            return "it was stopped for its dependency"
        return f"it is {action.container.state}" if action.container else "it isn't running"


def _needs_start(action: PlanAction) -> bool:
    """Return whether the action leaves a container that is new, stopped or not running."""
    if action.subject is not Subject.CONTAINER:
        return False
    if action.kind is ActionKind.KEEP:
        return action.container is not None and not action.container.is_running
    return action.kind in {ActionKind.CREATE, ActionKind.RECREATE, ActionKind.STOP}

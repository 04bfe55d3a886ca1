"""Turn a target into steps, and decide which steps can run next. Pure.

    snapshot or restore data -> remove conflicting containers -> rename
      -> replace networks and volumes -> stop dependents -> create
      -> for each service, dependencies first:
           await dependencies -> pre_start -> start -> post_start -> replace -> scale up -> restart
      -> verify -> switch jobs -> remove orphans and surplus replicas

After a failure, the only steps that run are those that restart a service which the change has
stopped, unless an automatic rollback will restart it. After a cancellation, no step begins.
Recovery after a crash uses the same two functions.
"""

from collections.abc import Collection, Iterable, Mapping
from enum import StrEnum

from msgspec import Struct

from sampan.deploys.model import ChangePlan, ChangeProgress
from sampan.deploys.references import (
    collect_reachable,
    list_dependencies,
    list_linked,
    list_owners,
    map_units,
)
from sampan.wire.projects.deploys import TargetAction, TargetContainer, TargetService

MAX_ATTEMPTS = 3
STARTED_ACTIONS = (
    TargetAction.START,
    TargetAction.SUSPEND,
    TargetAction.CREATE,
    TargetAction.RECREATE,
)


class StepKind(StrEnum):
    SNAPSHOT = "snapshot"
    RESTORE_DATA = "restore-data"
    REMOVE_CONFLICTS = "remove-conflicts"
    RENAME = "rename"
    REPLACE_RESOURCES = "replace-resources"
    STOP = "stop"
    CREATE = "create"
    AWAIT = "await"
    PRE_START = "pre_start"
    START = "start"
    POST_START = "post_start"
    REPLACE = "replace"
    SCALE_UP = "scale-up"
    RESTART = "restart"
    DRAIN = "drain"
    CHECK = "check"
    VERIFY = "verify"
    SWITCH_JOBS = "switch-jobs"
    REMOVE_ORPHANS = "remove-orphans"

    def make_id(self, service: str) -> str:
        """Return the ID of this kind of step for a service."""
        return f"{self} {service}".rstrip()

    @property
    def only_waits(self) -> bool:
        return self in {StepKind.AWAIT, StepKind.DRAIN, StepKind.CHECK, StepKind.VERIFY}


class DeployStep(Struct, frozen=True):
    """A step runs when the steps in `after` have finished and those in `needs` succeeded."""

    kind: StepKind
    service: str
    after: frozenset[str]
    needs: frozenset[str]
    is_update: bool = False  # it disturbs a running service, so it never begins after a failure
    repairs: frozenset[str] = frozenset()  # steps that leave the service down until this step runs

    @property
    def id(self) -> str:
        return self.kind.make_id(self.service)


def list_started(service: TargetService) -> list[TargetContainer]:
    """Return the containers that a service's START step starts."""
    extra = service.extra_replicas
    return [
        member for member in service.list_containers_with(*STARTED_ACTIONS) if member not in extra
    ]


def plan_steps(intent: ChangePlan) -> dict[str, DeployStep]:
    """Return all steps of a change by ID, each after the steps that it waits for."""
    return _StepPlanner(intent).plan()


def list_next_steps(
    intent: ChangePlan,
    steps: Mapping[str, DeployStep],
    progress: ChangeProgress,
    running: Collection[str],
) -> list[DeployStep]:
    """Return the steps that can begin now.

    If there are none and none is `running`, the change has finished. No step begins after a
    cancellation, or after a failure that will be rolled back automatically. After other failures,
    only the steps that restart stopped services begin. A step whose `needs` did not succeed is
    skipped.
    """
    if progress.cancel or (progress.failures and _will_roll_back(intent, progress)):
        return []
    allowed = _list_repairs(steps, progress) if progress.failures else steps.keys()
    finished = progress.done | progress.failures.keys()
    ready = []
    for step in steps.values():
        if step.id in finished or step.id in running:
            continue
        if step.id not in allowed or (step.needs & finished) - progress.done:
            finished.add(step.id)  # it will never run
        elif step.after | step.needs <= finished:
            ready.append(step)
    return ready


def _will_roll_back(intent: ChangePlan, progress: ChangeProgress) -> bool:
    """Return whether an automatic rollback will follow, provided that nothing new starts.

    That requires `can_roll_back`, and that no irreversible step was attempted: a removal of
    orphans, the replacement of a network or volume, a `pre_start` hook, the start of a recreated
    service or a new migration, or a stop-first update that was not undone.
    """
    irreversible = {StepKind.REPLACE_RESOURCES.value}
    if intent.removes_orphans_early:
        irreversible.add(StepKind.REMOVE_CONFLICTS.value)
    for service in intent.target.Services:
        irreversible.add(StepKind.PRE_START.make_id(service.Name))
        if service.list_containers_with(TargetAction.RECREATE) or (
            intent.is_new_migration(service)
        ):
            irreversible.add(StepKind.START.make_id(service.Name))
        replacement = StepKind.REPLACE.make_id(service.Name)
        is_undone = replacement in progress.failures and len(service.Containers) == 1
        if service.Name in intent.stop_first and not is_undone:
            irreversible.add(replacement)
    return intent.can_roll_back and irreversible.isdisjoint(progress.attempts)


def _list_repairs(steps: Mapping[str, DeployStep], progress: ChangeProgress) -> set[str]:
    """Return the steps needed to bring up the services that attempted steps have taken down.

    Their prerequisites are included, except for steps marked `is_update`.
    """
    repairs = [step.id for step in steps.values() if step.repairs & progress.attempts.keys()]
    reached = collect_reachable(repairs, lambda name: steps[name].after | steps[name].needs)
    return {name for name in reached if not steps[name].is_update}


def _creates_after_update(service: TargetService) -> bool:
    """Return whether a service creates only additional replicas, which wait for its update."""
    return bool(service.extra_replicas) and not service.list_containers_with(TargetAction.RECREATE)


class _StepPlanner:
    def __init__(self, intent: ChangePlan) -> None:
        self._intent = intent
        self._target = intent.target
        self._services = {service.Name: service for service in intent.target.Services}
        self._units = map_units(intent.target)
        self._steps: dict[str, DeployStep] = {}
        self._preparation: set[str] = set()  # the steps that all others need
        self._creations: set[str] = set()  # the steps that come before any start
        # By service, the steps that its dependents wait for.
        self._final_steps: dict[str, set[str]] = {}

    def plan(self) -> dict[str, DeployStep]:
        """Return all steps by ID, in the order that the module docstring shows."""
        target = self._target
        if self._intent.data:
            self._preparation |= self._add(StepKind.RESTORE_DATA)
        elif any(service.WantsSnapshot and service.has_new for service in target.Services):
            self._preparation |= self._add(StepKind.SNAPSHOT)
        if self._intent.early_removals:
            self._preparation |= self._add(StepKind.REMOVE_CONFLICTS)
        if self._intent.renames:
            self._preparation |= self._add(StepKind.RENAME)
        if self._intent.replaces_resources:
            self._preparation |= self._add(StepKind.REPLACE_RESOURCES)
        self._plan_creations()
        for service in target.Services:
            self._plan_service(service.Name)
        last = self._add(StepKind.VERIFY, needs=list(self._steps))
        if target.Jobs:
            last = self._add(StepKind.SWITCH_JOBS, needs=last)
        if set(target.Removals) - set(self._intent.early_removals):
            self._add(StepKind.REMOVE_ORPHANS, needs=last)
        return self._steps

    def _add(
        self,
        kind: StepKind,
        service: str = "",
        *,
        after: Iterable[str] = (),
        needs: Iterable[str] = (),
        repairs: Iterable[str] = (),
    ) -> set[str]:
        """Add a step unless it exists, and return a set with its ID as the only member.

        Unknown prerequisites are ignored. The step also needs all preparation steps.
        """
        is_update = kind in {
            StepKind.REPLACE,
            StepKind.SCALE_UP,
            StepKind.RESTART,
            StepKind.DRAIN,
        } or (kind is StepKind.PRE_START and self._is_replaced(service))
        step = DeployStep(
            kind,
            service,
            after=frozenset(self._steps.keys() & after),
            needs=frozenset(self._steps.keys() & needs | self._preparation),
            is_update=is_update,
            repairs=frozenset(repairs),
        )
        self._steps.setdefault(step.id, step)
        return {step.id}

    def _is_replaced(self, name: str) -> bool:
        """Return whether the service has a container with the action REPLACE."""
        return bool(self._services[name].list_containers_with(TargetAction.REPLACE))

    def _plan_creations(self) -> None:
        """Add the STOP steps, then the CREATE steps that can precede all starts.

        Errors then surface as early as possible. Members of units, and services that refer to a
        container which doesn't exist yet, are created later.
        """
        stops: set[str] = set()
        for service in self._target.Services:
            if service.list_containers_with(TargetAction.SUSPEND):
                stops |= self._add(StepKind.STOP, service.Name)
        self._creations |= stops
        deferred = set(self._units)  # services that refer to a container which doesn't exist yet
        for service in self._target.Services:
            owners = list_owners(self._target, service)
            referenced = owners | list_linked(self._target, service)
            if (
                referenced & deferred
                or any(map(self._is_replaced, owners))
                or _creates_after_update(service)
            ):
                deferred.add(service.Name)
            elif service.list_containers_with(TargetAction.CREATE, TargetAction.RECREATE):
                needs = map(StepKind.CREATE.make_id, referenced)
                self._creations |= self._add(
                    StepKind.CREATE, service.Name, after=stops, needs=needs
                )

    def _list_dependencies(self, name: str) -> set[str]:
        """Return the services that a service or its unit waits for.

        An owner represents its whole unit.
        """
        members = [name, *(member for member, owner in self._units.items() if owner == name)]
        needed: set[str] = set()
        for member in members:
            needed |= list_dependencies(self._target, self._services[member])
        return {self._units.get(other, other) for other in needed} - {name}

    def _plan_service(self, name: str) -> set[str]:
        """Add the steps of a service and its dependencies; return those that dependents await.

        A service is planned only once. A member of a unit gets no steps of its own.
        """
        if name in self._final_steps or name in self._units:
            return self._final_steps.get(name, set())
        self._final_steps[name] = set()  # labels from different releases may form a cycle
        service = self._services[name]
        after = set(self._creations)
        for dependency in sorted(self._list_dependencies(name)):
            after |= self._plan_service(dependency)
        steps = self._add(StepKind.AWAIT, name, after=after | self._plan_drains(service))
        creates = service.list_containers_with(TargetAction.CREATE, TargetAction.RECREATE)
        if creates and not _creates_after_update(service):
            steps |= self._add(StepKind.CREATE, name, needs=steps)
        if service.Hooks.PreStart:
            steps |= self._add(StepKind.PRE_START, name, needs=steps)
        steps |= self._plan_start(service, steps)
        if self._is_replaced(name):
            steps |= self._add(StepKind.REPLACE, name, needs=steps)
        if service.extra_replicas:
            steps |= self._add(StepKind.CREATE, name, needs=steps)
            steps |= self._add(StepKind.SCALE_UP, name, needs=steps)
        if service.list_containers_with(TargetAction.RESTART):
            steps |= self._add(StepKind.RESTART, name, needs=steps)
        self._final_steps[name] = steps
        return steps

    def _plan_start(self, service: TargetService, needs: set[str]) -> set[str]:
        """Add a service's START, POST_START and CHECK steps; return those that dependents await.

        They await CHECK only in a rollback. Nothing is added if no container is to be started, or
        for a migration in a rollback.
        """
        name = service.Name
        is_rollback = self._intent.entry.Rollback is not None
        if not list_started(service) or (is_rollback and service.IsMigration):
            return set()
        repairs = {
            StepKind.RESTORE_DATA.value,
            StepKind.REPLACE_RESOURCES.value,
            StepKind.STOP.make_id(name),
        }
        if service.list_containers_with(TargetAction.RECREATE) and not service.IsMigration:
            repairs.add(StepKind.CREATE.make_id(name))
        steps = self._add(StepKind.START, name, needs=needs, repairs=repairs)
        if service.Hooks.PostStart:
            steps |= self._add(StepKind.POST_START, name, needs=steps, repairs=steps)
        if service.IsChecked and not service.IsMigration:
            repairs = repairs if is_rollback else set()
            check = self._add(StepKind.CHECK, name, needs=steps, repairs=repairs)
            if is_rollback:  # it has no conditions, so dependents wait for readiness instead
                steps |= check
        return steps

    def _plan_drains(self, service: TargetService) -> set[str]:
        """Add DRAIN steps for a changing service's replaced dependencies; return their IDs.

        They are added if the dependency has `pre_stop` hooks, or the service is a migration, stops
        first, restarts or has start hooks. Otherwise old containers drain and stop in the
        background.
        """
        hooks = service.Hooks
        is_strict = (
            service.IsMigration
            or service.Name in self._intent.stop_first
            or bool(
                hooks.PreStart
                or hooks.PostStart
                or service.list_containers_with(TargetAction.RESTART)
            )
        )
        drains: set[str] = set()
        for name in collect_reachable(
            self._list_dependencies(service.Name), self._list_dependencies
        ):
            replacement = StepKind.REPLACE.make_id(name)
            is_ordered = is_strict or self._services[name].Hooks.PreStop
            if replacement in self._steps and is_ordered and not service.is_unchanged:
                drains |= self._add(StepKind.DRAIN, name, needs=[replacement])
        return drains

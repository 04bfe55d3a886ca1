"""Plan the target of a deploy or rollback from the history and the existing services. Pure."""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from sampan.errors import Conflict, NotFound
from sampan.oci.reference import parse_reference
from sampan.swarm.control.image_ids import get_container
from sampan.swarm.model import Release, Service, generate_id
from sampan.swarm.orchestrator.policies import (
    JOB_MODES,
    Order,
    get_mode,
    get_rollout,
    is_job,
)
from sampan.swarm.orchestrator.tasks import is_desired, is_dirty
from sampan.swarm.releases import pins, specs
from sampan.swarm.releases.convergence import is_working
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.releases.record import DEPLOY, EXTERNAL, ReleaseStatus, ReleaseTarget
from sampan.swarm.store.tables import Tables
from sampan.swarm.volume_moves import has_moving_volumes
from sampan.wire.projects.replacement import ROLLBACK, ChangeState
from sampan.wire.projects.stacks import (
    PlannedService,
    ServiceAction,
    StackRollbackRequest,
    StackService,
)
from sampan.wire.services import ServiceSpec


class TargetPlanner:
    """Plans the next change of a stack. Use it without awaiting anything in between."""

    def __init__(self, tables: Tables, history: StackHistory, now_ns: int) -> None:
        self._tables = tables
        self._now_ns = now_ns
        self.history = history
        self.services = specs.map_services(tables, history.stack)
        self.modified = history.list_modified(self.services)
        self._expected = history.map_expected()
        self._volume_nodes = pins.locate_volumes(tables, history)
        self._current = {name: self._record(name) for name in self.services}

    def make_entry(self, target: ReleaseTarget, number: int) -> Release:
        """Return a new history entry, which the leader runs unless it records another client."""
        state = ChangeState.DONE if target.command == EXTERNAL else ChangeState.RUNNING
        return Release(
            id=generate_id(),
            stack=self.history.stack,
            number=number,
            target=target,
            status=ReleaseStatus(state=state, volume_nodes=self._volume_nodes),
        )

    def is_noop(self, target: ReleaseTarget) -> bool:
        """Return whether the target is the active release already."""
        history = self.history
        return bool(history.base) and not (
            target.planned or self.modified or history.is_between_releases
        )

    def plan_deploy(self, requested: Mapping[str, StackService], *, prune: bool) -> ReleaseTarget:
        orphans = {name: old for name, old in self._current.items() if name not in requested}
        services = {**requested, **({} if prune else orphans)}
        return self._plan(DEPLOY, services, must_work=requested.keys())

    def plan_external(self) -> ReleaseTarget | None:
        """Return what other clients have deployed, as a release to which a rollback can return."""
        if not (self.modified and self.services) or self.history.map_leftovers():
            return None
        planned = {
            name: _describe_change(name, self._expected.get(name), self._current.get(name))
            for name in self.modified
        }
        return ReleaseTarget(
            command=EXTERNAL, owner="another client", services=self._current, planned=planned
        )

    def choose_release(self, request: StackRollbackRequest) -> Release:
        """Return the release to which a rollback returns. Raises NotFound or Conflict."""
        history = self.history
        if history.last is None:
            raise NotFound(
                f"nothing to roll back: stack {history.stack} has no history",
                hint="only `sampan stack deploy --atomic` records releases",
            )
        if request.To is not None:
            return self._get_release(request.To)
        if not history.releases:
            raise NotFound("nothing to roll back: the stack has no earlier release that worked")
        if history.unsettled and history.last.target.returns_to:  # finish that rollback
            return self._get_release(history.last.target.returns_to)
        *earlier, active = history.releases
        if history.is_between_releases or history.running or request.Cancelled > active.number:
            return active
        for release in reversed(earlier):
            if self._differs(release, active):
                return release
        raise NotFound("nothing to roll back: the history has no earlier release to return to")

    def plan_rollback(self, release: Release) -> ReleaseTarget:
        """Return the release's services with today's nodes, scale and registry credentials.

        Services that another client has added remain. Raises Conflict if volumes were separated.
        """
        leftovers = self.history.map_leftovers()
        base = self.history.base.target.services if self.history.base else {}
        services = {name: old for name, old in self._current.items() if name not in self._expected}
        for name, old in self._map_restored(release).items():
            current = self.services.get(name)
            spec = pins.keep_with_data(self._tables, old.Spec, current, self._volume_nodes)
            if scaled := (base if name in leftovers else self._current).get(name):
                spec = specs.keep_replicas(spec, scaled.Spec)
            services[name] = replace(old, Spec=spec, RegistryAuth=_choose_credentials(old, current))
        target = self._plan(ROLLBACK, services, must_work=leftovers.keys())
        return replace(target, returns_to=release.number)

    def list_broken(self, target: ReleaseTarget) -> list[str]:
        """Return the services that are not ready, and that the target leaves as they are."""
        return sorted(
            name
            for name, service in self.services.items()
            if not (name in target.planned or is_job(service))
            and not is_working(self._tables, service, self._now_ns)
        )

    def _map_restored(self, release: Release) -> dict[str, StackService]:
        """Return a release's services, and those that a deploy has recreated after `service rm`."""
        target = release.target
        active = self.history.releases[-1].target.services
        missing = target.planned.keys() & active.keys() if target.command == EXTERNAL else set()
        return {name: active[name] for name in sorted(missing)} | target.services

    def _differs(self, release: Release, active: Release) -> bool:
        """Return whether two releases differ in anything that a rollback restores."""
        restored = self._map_restored(release)
        if restored.keys() != active.target.services.keys():
            return True
        for name, service in restored.items():
            new = active.target.services[name].Spec
            is_only_moved = pins.find_pin(new) and specs.is_same_version(service.Spec, new)
            old = specs.keep_replicas(service.Spec, new)
            if specs.list_differences(old, new) and not is_only_moved:
                return True
        return False

    def _get_release(self, number: int) -> Release:
        hint = f"`sampan stack history {self.history.stack}` lists the releases"
        entry = next((entry for entry in self.history.entries if entry.number == number), None)
        if entry is None:
            raise NotFound(f"release {number} is not in the history", hint=hint)
        if entry.target.is_automatic:
            release = entry.target.returns_to
            raise Conflict(
                f"change {number} is not a release: "
                f"it was an automatic rollback to release {release}",
                hint=f"use --to {release}",
            )
        if entry.status.state is not ChangeState.DONE:
            raise Conflict(f"change {number} did not make a working release", hint=hint)
        return entry

    def _record(self, name: str) -> StackService:
        """Return an existing service as a release stores it."""
        service = self.services[name]
        known = self._expected.get(name) or StackService(Name=name, Spec=service.spec)
        return replace(known, Spec=service.spec, RegistryAuth=service.registry_auth)

    def _plan(
        self, command: str, services: dict[str, StackService], must_work: Collection[str]
    ) -> ReleaseTarget:
        """Plan the services that differ, and those of `must_work` that don't work."""
        planned = {}
        for name in [*services, *sorted(self.services.keys() - services.keys())]:
            change = _describe_change(name, self._current.get(name), services.get(name))
            if name in services:
                refined = self._refine(change, services[name].Spec, command, must_work)
                if refined is None:
                    continue
                change = refined
            planned[name] = change
        claimed: set[str] = set()
        for name, new in services.items():
            old = self._current.get(name)
            claimed |= _list_claims(new.Spec) - (_list_claims(old.Spec) if old else set())
        last = self.history.last
        return ReleaseTarget(
            command=command,
            services=services,
            planned=planned,
            previous={name: old for name, old in self._current.items() if name in planned},
            early_removals=tuple(
                name
                for name, old in self._current.items()
                if name not in services and claimed & _list_claims(old.Spec)
            ),
            files=last.target.files if last else (),
        )

    def _refine(
        self, change: PlannedService, spec: ServiceSpec, command: str, must_work: Collection[str]
    ) -> PlannedService | None:
        """Decide whether a job runs and whether tasks stop first; None if nothing is to be done."""
        current = self.services.get(change.Name)
        may_run = command == DEPLOY and specs.runs_once(spec) and change.Name in must_work
        if current is None:
            return replace(change, Action=ServiceAction.RUN) if may_run else change
        is_broken = change.Name in must_work and not is_working(self._tables, current, self._now_ns)
        if may_run and (is_broken or not specs.is_same_version(current.spec, spec)):
            differences = change.Differences or "it has not completed"
            return replace(change, Action=ServiceAction.RUN, Differences=differences)
        if change.Differences:
            return replace(change, StopsFirst=self._stops_first(current, spec))
        if is_broken and not is_job(current):
            return replace(change, Differences="it is not ready")
        return None

    def _stops_first(self, current: Service, spec: ServiceSpec) -> bool:
        """Return whether the spec replaces tasks without running next to them."""
        if get_mode(spec) in JOB_MODES or is_job(current):
            return False
        updated = current.with_spec(specs.keep_equivalent_tasks(spec, current.spec))
        tasks = filter(is_desired, self._tables.list_service_tasks(current.id))
        is_exclusive = get_rollout(spec.UpdateConfig).order is Order.STOP_FIRST
        return (is_exclusive or has_moving_volumes(spec.TaskTemplate)) and any(
            is_dirty(updated, task, self._tables) for task in tasks
        )


def _describe_change(
    name: str, old: StackService | None, new: StackService | None
) -> PlannedService:
    if old is None:
        return PlannedService(Name=name, Action=ServiceAction.CREATE)
    image = get_container(old.Spec).Image.partition("@")[0]
    if new is None:
        return PlannedService(Name=name, Action=ServiceAction.REMOVE, PreviousImage=image)
    differences = ", ".join(specs.list_differences(old.Spec, new.Spec))
    return PlannedService(
        Name=name, Action=ServiceAction.UPDATE, Differences=differences, PreviousImage=image
    )


def _list_claims(spec: ServiceSpec) -> set[str]:
    """Return the published ports and the writable data, which a renamed service must not share."""
    ports = specs.list_published(spec)
    mounts = get_container(spec).Mounts or ()
    return ports | {mount.Source for mount in mounts if mount.Source and not mount.ReadOnly}


def _choose_credentials(old: StackService, current: Service | None) -> str:
    """Prefer the current credentials for the same repository, since earlier ones may be expired."""
    if current is None:
        return old.RegistryAuth
    names = {parse_reference(get_container(spec).Image).name for spec in (old.Spec, current.spec)}
    return current.registry_auth if len(names) == 1 else old.RegistryAuth

"""Services: create, update, roll back, remove, list, inspect.

A service's spec is replaced whole; the one before is kept for `rollback`. `spec_version` is the
store's revision before the spec was written, so that it always grows: tasks remember it, and
orchestrators see by it which are of an older one. A rollback takes the older version back with the
older spec: tasks made from it count as current. Everything else about a service is written by
orchestrators and allocator.
"""

import asyncio
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from sampan.errors import Internal
from sampan.lib import gotime
from sampan.lib.dataclass import KW_ONLY, dataclass
from sampan.swarm.control import views
from sampan.swarm.control.lookup import begins, find, remove, write
from sampan.swarm.control.references import check_references, resolve
from sampan.swarm.control.refusals import FailedPrecondition, NotAllowed, OutOfSequence, Taken
from sampan.swarm.control.spec_check import check
from sampan.swarm.control.spec_defaults import with_defaults
from sampan.swarm.control.spec_form import formed
from sampan.swarm.model import JobStatus, Service, Task, UpdateStatus, new_id
from sampan.swarm.orchestrator.balance import moves
from sampan.swarm.orchestrator.policies import JOBS, mode_of
from sampan.swarm.orchestrator.rebalance import find_unsettled, move, targets
from sampan.swarm.orchestrator.scheduled import next_run
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Store, Update
from sampan.swarm.store.tables import place_of
from sampan.swarm.wishes import (
    check_wishes,
    list_label_warnings,
    scaling_of,
    schedule_text,
    with_own_count,
)
from sampan.wire.filters import Filters
from sampan.wire.services import ServiceSpec
from sampan.wire.swarm_views import (
    Rebalanced,
    ServiceCreated,
    ServiceStatusView,
    ServiceUpdated,
    ServiceView,
)

FILTERS = ("id", "name", "label", "mode", "runtime")
PREVIOUS = "previous"


class UnknownOption(Internal):
    """dockerd answers 500 to these."""


@dataclass(slots=True, eq=False, repr=False)
class Services:
    store: Store
    _: KW_ONLY
    random_name: Callable[[], str]
    clock: Callable[[], int] = gotime.now_ns

    def list(self, filters: Filters, *, status: bool = False) -> Sequence[ServiceView]:
        filters.check_keys(FILTERS)
        tables = self.store.tables
        chosen = sorted(
            (each for each in tables.all(Service) if _matches(each, filters)),
            key=lambda each: each.id,
        )
        found = [views.service_view(service) for service in chosen]
        if not status:
            return found
        return [
            replace(view, ServiceStatus=_count_tasks(service, tables.tasks_of(service.id)))
            for view, service in zip(found, chosen, strict=True)
        ]

    def inspect(self, text: str, *, insert_defaults: bool = False) -> ServiceView:
        view = views.service_view(find(self.store.tables, Service, text))
        return replace(view, Spec=with_defaults(view.Spec)) if insert_defaults else view

    async def create(self, spec: ServiceSpec, *, registry_auth: str = "") -> ServiceCreated:
        """Raises Refused, Taken and others."""
        tables = self.store.tables
        spec = resolve(tables, formed(spec, name=self.random_name()))
        check(spec)
        check_wishes(spec)
        spec = with_own_count(spec, None)
        if tables.find_named(Service, spec.Name) is not None:
            raise Taken(
                f"name conflicts with an existing object: service {spec.Name} already exists"
            )
        check_references(tables, spec)
        service = Service(
            id=new_id(),
            spec=spec,
            spec_version=tables.revision,
            registry_auth=registry_auth,
            job=_start_job(spec, self.clock()) if mode_of(spec) in JOBS else None,
        )
        await write(self.store, Create(service))
        return ServiceCreated(ID=service.id, Warnings=list_label_warnings(spec) or None)

    async def update(
        self,
        text: str,
        version: int,
        spec: ServiceSpec,
        *,
        rollback: str = "",
        registry_auth: str = "",
        registry_auth_from: str = "",
    ) -> ServiceUpdated:
        """Raises Refused, NotAllowed, OutOfSequence and others.

        Without credentials of its own the spec takes those of the present or the previous one.
        """
        service = find(self.store.tables, Service, text)
        wanted = formed(spec, name=service.spec.Name)
        if registry_auth_from not in {"", "spec", "previous-spec"}:
            raise UnknownOption("unsupported registryAuthFrom value")
        if rollback not in {"", "none", PREVIOUS}:
            raise UnknownOption(f"unrecognized rollback option {rollback}")
        check(wanted)
        check_wishes(wanted)
        while True:
            held = service.registry_auth
            if registry_auth_from == "previous-spec":
                held = service.previous_registry_auth
            changed = self._new(service, version, wanted, registry_auth or held)
            if rollback == PREVIOUS:
                changed = replace(self._rolled_back(service), job=changed.job)
            try:
                await self.store.apply(Update(changed))
            except OutOfDate:
                # What the allocator or an orchestrator wrote meanwhile doesn't concern the client.
                service = find(self.store.tables, Service, service.id)
                await asyncio.sleep(0)
            else:
                warnings = _differing_count(wanted, changed.spec)
                warnings += list_label_warnings(changed.spec)
                return ServiceUpdated(Warnings=warnings or None)

    async def rebalance(self, text: str) -> Rebalanced:
        """Tasks that crowd a node go elsewhere, as an update goes. Raises FailedPrecondition."""
        service = find(self.store.tables, Service, text)
        if why := find_unsettled(service, self.store.tables):
            raise FailedPrecondition(f"service {service.spec.Name} can't be rebalanced: {why}")
        nodes = targets(self.store.tables)
        found = list(moves(service, self.store.tables, nodes))[: self.store.max_changes]
        if found:
            await write(self.store, *map(move, found))
        return Rebalanced(Moved=[task.id for task in found])

    async def remove(self, text: str) -> None:
        """Its tasks are removed by the orchestrators."""
        await remove(self.store, find(self.store.tables, Service, text))

    def _new(
        self, service: Service, version: int, wanted: ServiceSpec, registry_auth: str
    ) -> Service:
        """Raises OutOfSequence and others."""
        tables = self.store.tables
        if not _is_current(service, version):
            raise OutOfSequence
        spec = resolve(tables, wanted)
        check_references(tables, spec, service_id=service.id)
        if spec.Name != service.spec.Name:
            raise NotAllowed("renaming services is not supported")
        if mode_of(spec) != mode_of(service.spec):
            raise NotAllowed("service mode change is not allowed")
        spec = with_own_count(spec, service.spec)
        job = service.job
        if job is not None:
            job = _update_job(job, service.spec, spec, self.clock())
        return replace(
            service,
            spec=spec,
            spec_version=service.version,
            previous_spec=service.spec,
            previous_spec_version=service.spec_version,
            registry_auth=registry_auth,
            previous_registry_auth=service.registry_auth,
            update_status=None,
            job=job,
        )

    def _rolled_back(self, service: Service) -> Service:
        if service.previous_spec is None:
            raise FailedPrecondition(f"service {service.id} does not have a previous spec")
        return replace(
            service,
            spec=with_own_count(service.previous_spec, service.spec),
            spec_version=service.previous_spec_version,
            previous_spec=service.spec,
            previous_spec_version=service.spec_version,
            registry_auth=service.previous_registry_auth,
            previous_registry_auth=service.registry_auth,
            update_status=UpdateStatus(
                state="rollback_started",
                started_ns=self.clock(),
                message="manually requested rollback",
            ),
        )


def _differing_count(wanted: ServiceSpec, kept: ServiceSpec) -> list[str]:
    asked, has = wanted.Mode.Replicated, kept.Mode.Replicated
    if scaling_of(kept) is None or asked == has or has is None:
        return []
    return [f"service {kept.Name} scales by itself: its number of replicas stays {has.Replicas}"]


def _is_current(service: Service, version: int) -> bool:
    """Whether who read `version` of it has seen the spec that it has now.

    Others write a service as well (addresses, the state of an update); that takes nothing from a
    client who changes the spec. After a rollback revisions don't tell: only the last will do.
    """
    is_older = service.spec_version < service.previous_spec_version
    if is_older or service.update_state.startswith("rollback"):
        return version == service.version
    return service.spec_version < version <= service.version


def _matches(service: Service, filters: Filters) -> bool:
    spec = service.spec
    return (
        begins(filters, "id", service.id)
        and begins(filters, "name", spec.Name)
        and filters.match_labels(spec.Labels or {})
        and filters.match_exact("mode", mode_of(spec))
        and filters.match_exact("runtime", spec.TaskTemplate.Runtime or "container")
    )


def _start_job(spec: ServiceSpec, now_ns: int) -> JobStatus:
    if schedule_text(spec)[0]:
        return JobStatus(considered_ns=now_ns)
    return JobStatus(last_execution_ns=now_ns)


def _update_job(job: JobStatus, old: ServiceSpec, new: ServiceSpec, now_ns: int) -> JobStatus:
    is_forced = old.TaskTemplate.ForceUpdate != new.TaskTemplate.ForceUpdate
    if is_forced or not schedule_text(new)[0]:
        return next_run(job, now_ns)
    if schedule_text(old) != schedule_text(new):
        return replace(job, considered_ns=now_ns)
    return job


def _count_tasks(service: Service, tasks: list[Task]) -> ServiceStatusView:
    mode = service.spec.Mode
    is_job = mode_of(service.spec) in JOBS
    iteration = service.job.iteration if service.job is not None else None
    current = [task for task in tasks if not is_job or task.job_iteration == iteration]
    running = sum(
        task.status.state is TaskState.RUNNING and task.desired_state <= TaskState.COMPLETE
        for task in current
    )
    # by place: of a node that was lost and came back there may be a second one
    done = {place_of(task) for task in current if task.status.state is TaskState.COMPLETE}
    completed = len(done) if is_job else 0
    if mode.Replicated is not None:
        desired = mode.Replicated.Replicas or 0
    elif mode.ReplicatedJob is not None:
        desired = mode.ReplicatedJob.MaxConcurrent or 0
    else:
        # one for each node that has been given one, and isn't done with it
        wanted = TaskState.COMPLETE if is_job else TaskState.RUNNING
        desired = sum(
            task.desired_state <= wanted and task.status.state is not TaskState.COMPLETE
            for task in current
        )
    return ServiceStatusView(RunningTasks=running, DesiredTasks=desired, CompletedTasks=completed)

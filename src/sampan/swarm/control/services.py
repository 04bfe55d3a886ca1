"""Creates, updates, rolls back, removes, lists and inspects services.

An update replaces the whole spec and retains the previous spec for `rollback`. `spec_version` is
the store revision before the spec was written, so it increases with each update. Tasks record it,
which lets orchestrators detect outdated tasks. A rollback restores the previous `spec_version` too,
so that spec's tasks count as current. The orchestrators and allocator write the other fields.
"""

import asyncio
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from sampan.errors import Internal, InvalidArgument, SampanError
from sampan.lib.go import gotime
from sampan.lib.structs import BaseComponent
from sampan.swarm.control import image_ids, views
from sampan.swarm.control.lookup import get_object, matches_prefix, write
from sampan.swarm.control.node_features import check_managers_support
from sampan.swarm.control.references import (
    check_published_ports,
    check_references,
    resolve_networks,
)
from sampan.swarm.control.rpc_errors import (
    FailedPrecondition,
    NotImplementedInSwarm,
    OutOfSequence,
    RpcAlreadyExists,
)
from sampan.swarm.control.spec_check import check_spec
from sampan.swarm.control.spec_defaults import fill_defaults
from sampan.swarm.control.spec_normalization import normalize_spec
from sampan.swarm.domains.checks import list_domain_warnings
from sampan.swarm.model import JobStatus, Service, Task, UpdateStatus, generate_id
from sampan.swarm.orchestrator.autoscaler import describe_loads
from sampan.swarm.orchestrator.balance import choose_moves
from sampan.swarm.orchestrator.policies import JOB_MODES, get_mode
from sampan.swarm.orchestrator.rebalance import find_move_blocker, list_target_nodes, plan_move
from sampan.swarm.orchestrator.scheduled import begin_run
from sampan.swarm.orchestrator.tasks import is_serving
from sampan.swarm.releases import pins
from sampan.swarm.releases.cancellation import apply_plan, plan_service_removal
from sampan.swarm.service_labels import (
    check_labels,
    check_socket_bypasses,
    find_scaling,
    get_schedule_text,
    keep_scaled_replicas,
    list_label_warnings,
)
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Store, Update
from sampan.swarm.store.tables import get_slot_key
from sampan.swarm.task_settings import is_atomic
from sampan.wire.filters import Filters
from sampan.wire.services import ServiceSpec, StackCheck
from sampan.wire.swarm_views import (
    Rebalanced,
    ServiceCreated,
    ServiceStatusView,
    ServiceUpdated,
    ServiceView,
)

FILTERS = ("id", "name", "label", "mode", "runtime")
PREVIOUS = "previous"


class SwarmServices(BaseComponent):
    store: Store
    random_name: Callable[[], str]
    find_image: image_ids.FindImage

    def list(self, filters: Filters, *, status: bool = False) -> Sequence[ServiceView]:
        """Return the matching services, sorted by id; `status` adds their task counts.

        An unknown filter key is an error.
        """
        filters.check_keys(FILTERS)
        services = sorted(self.store.tables.all(Service), key=lambda service: service.id)
        return [
            self._view(service, status=status)
            for service in services
            if _matches_filters(service, filters)
        ]

    def inspect(self, reference: str, *, insert_defaults: bool = False) -> ServiceView:
        """Return a service's view by id, name or id prefix; optionally fill in the spec's defaults.

        Raises ObjectMissing or AmbiguousReference.
        """
        view = self._view(get_object(self.store.tables, Service, reference))
        return replace(view, Spec=fill_defaults(view.Spec)) if insert_defaults else view

    async def create(self, spec: ServiceSpec, *, registry_auth: str = "") -> ServiceCreated:
        """Check, complete and store a new service; return its id and any label warnings.

        An unnamed service gets a random name, and an image that only this manager has is pinned by
        id. Raises InvalidArgument for an invalid spec, RpcAlreadyExists for a name in use, and the
        errors of `resolve_networks` and `check_references`.
        """
        image = await self.find_image(image_ids.get_container(spec).Image)
        tables = self.store.tables
        spec = resolve_networks(tables, normalize_spec(spec, name=self.random_name()))
        _check_request(spec, None)
        check_managers_support(tables, spec)
        spec = image_ids.set_initial_image_id(keep_scaled_replicas(spec, None), image)
        if tables.find_named(Service, spec.Name) is not None:
            raise RpcAlreadyExists(
                f"name conflicts with an existing object: service {spec.Name} already exists"
            )
        check_references(tables, spec)
        service = Service(
            id=generate_id(),
            spec=spec,
            spec_version=tables.revision,
            registry_auth=registry_auth,
            job=start_job(spec, gotime.now_ns()) if get_mode(spec) in JOB_MODES else None,
        )
        warnings = list_label_warnings(spec) + list_domain_warnings(tables, spec)
        await write(self.store, Create(service))
        return ServiceCreated(ID=service.id, Warnings=warnings or None)

    async def update(
        self,
        reference: str,
        version: int,
        spec: ServiceSpec,
        *,
        rollback: str = "",
        registry_auth: str = "",
        registry_auth_from: str = "",
        refresh_image: bool | None = None,
    ) -> ServiceUpdated:
        """Replace a service's spec, or roll it back; return any warnings.

        Without `registry_auth`, the credentials of the current or the previous spec are used.
        `refresh_image` says whether to look up the image id again; with None, the request decides.
        Raises InvalidArgument for an invalid spec, and OutOfSequence for a stale one.
        """
        image = await self.find_image(image_ids.get_container(spec).Image)
        service = get_object(self.store.tables, Service, reference)
        requested = normalize_spec(spec, name=service.spec.Name)
        # dockerd answers 500 to these two
        if registry_auth_from not in {"", "spec", "previous-spec"}:
            raise Internal("unsupported registryAuthFrom value")
        if rollback not in {"", "none", PREVIOUS}:
            raise Internal(f"unrecognized rollback option {rollback}")
        _check_request(requested, service)
        check_managers_support(self.store.tables, requested)
        refresh = refresh_image
        if refresh is None:
            has_credentials = bool(registry_auth or registry_auth_from)
            refresh = image_ids.implies_refresh(service.spec, spec, has_credentials=has_credentials)
        while True:
            stored_auth = service.registry_auth
            if registry_auth_from == "previous-spec":
                stored_auth = service.previous_registry_auth
            tasks = self.store.tables.list_service_tasks(service.id)
            pinned = image_ids.update_image_id(
                service.spec, requested, image, tasks, refresh=refresh
            )
            changed = self._apply_spec(service, version, pinned, registry_auth or stored_auth)
            if rollback == PREVIOUS:
                changed = replace(self._roll_back(service), job=changed.job)
            warnings = list_domain_warnings(self.store.tables, changed.spec)
            try:
                await self.store.apply(Update(changed))
            except OutOfDate:
                # What the allocator or an orchestrator wrote meanwhile doesn't concern the client.
                service = get_object(self.store.tables, Service, service.id)
                await asyncio.sleep(0)
            else:
                warnings += _list_autoscale_warnings(requested, changed.spec)
                warnings += list_label_warnings(changed.spec)
                if rollback != PREVIOUS:
                    warnings += image_ids.list_stale_image_warnings(
                        service.spec, changed.spec, image
                    )
                return ServiceUpdated(Warnings=warnings or None)

    def check_stack(self, stack: StackCheck) -> None:
        """Raise InvalidArgument if `create` or `update` would refuse one of a stack's services.

        Changes nothing. Networks, secrets and configs are not checked: they may not exist yet.
        """
        tables = self.store.tables
        services = {service.spec.Name: service for service in tables.all(Service)}
        for name in stack.Removed or ():
            services.pop(name, None)
        for requested in stack.Services or ():
            name = requested.Name
            existing = services.pop(name, None)
            if existing is not None and name not in (stack.Updated or ()):
                raise InvalidArgument(f"service {name} already exists outside this stack")
            try:
                spec = normalize_spec(requested, name=name)
                _check_request(spec, existing)
                check_managers_support(tables, spec)
                check_published_ports(tables, spec, services.values())
                if existing is not None:
                    _check_same_mode(spec, existing)
            except SampanError as error:
                raise InvalidArgument(
                    f"service {name}: {error.message}", hint=error.hint
                ) from error
            services[name] = Service(id=existing.id if existing else "new", spec=spec)

    async def has_new_image(self, reference: str) -> bool:
        """Return whether deploying the service's stored spec again would change its image id."""
        service = get_object(self.store.tables, Service, reference)
        spec = service.spec
        image = await self.find_image(image_ids.get_container(spec).Image)
        tasks = self.store.tables.list_service_tasks(service.id)
        return image_ids.update_image_id(spec, spec, image, tasks, refresh=True) != spec

    async def rebalance(self, reference: str) -> Rebalanced:
        """Mark tasks on crowded nodes to be replaced elsewhere, and return their ids.

        Moves at most as many as fit in one transaction. Raises FailedPrecondition if the service's
        tasks can't move.
        """
        service = get_object(self.store.tables, Service, reference)
        if reason := find_move_blocker(service, self.store.tables):
            raise FailedPrecondition(f"service {service.spec.Name} can't be rebalanced: {reason}")
        nodes = list_target_nodes(self.store.tables)
        moves = list(choose_moves(service, self.store.tables, nodes))[: self.store.max_changes]
        if moves:
            await write(self.store, *map(plan_move, moves))
        return Rebalanced(Moved=[task.id for task in moves])

    async def remove(self, reference: str) -> None:
        """Remove a service; the orchestrators remove its tasks. Raises ObjectMissing."""
        service = get_object(self.store.tables, Service, reference)
        await apply_plan(self.store, lambda: plan_service_removal(self.store.tables, service.id))

    def _view(self, service: Service, *, status: bool = False) -> ServiceView:
        """Return the service's API view with its load; `status` adds the task counts."""
        tables = self.store.tables
        counts = _count_tasks(service, tables.list_service_tasks(service.id)) if status else None
        return replace(
            views.view_service(service), Load=describe_loads(service, tables), ServiceStatus=counts
        )

    def _apply_spec(
        self, service: Service, version: int, requested: ServiceSpec, registry_auth: str
    ) -> Service:
        """Return the service with the requested spec, credentials and job status; store nothing.

        Resolves networks, checks references, and keeps an autoscaled replica count. Raises
        OutOfSequence for a stale version, and NotImplementedInSwarm for a changed name or mode.
        """
        tables = self.store.tables
        if not _has_seen_current_spec(service, version):
            raise OutOfSequence
        spec = resolve_networks(tables, requested)
        check_references(tables, spec, service_id=service.id)
        if spec.Name != service.spec.Name:
            raise NotImplementedInSwarm("renaming services is not supported")
        _check_same_mode(spec, service)
        pins.check_pin_kept(tables, service, spec)
        spec = keep_scaled_replicas(spec, service.spec)
        job = service.job
        if job is not None:
            job = update_job(job, service.spec, spec, gotime.now_ns())
        return replace(service.with_spec(spec), registry_auth=registry_auth, job=job)

    def _roll_back(self, service: Service) -> Service:
        """Return the service with its previous spec and credentials, in `rollback_started`.

        An autoscaled replica count is kept, and so is the pin of an atomic stack's service. Raises
        FailedPrecondition without a previous spec.
        """
        if service.previous_spec is None:
            raise FailedPrecondition(f"service {service.id} does not have a previous spec")
        spec = service.previous_spec
        if is_atomic(service):
            spec = pins.keep_with_data(self.store.tables, spec, service, {})
        is_exact = spec == service.previous_spec
        return replace(
            service.with_spec(keep_scaled_replicas(spec, service.spec)),
            spec_version=service.previous_spec_version if is_exact else service.version,
            registry_auth=service.previous_registry_auth,
            update_status=UpdateStatus(
                state="rollback_started",
                started_ns=gotime.now_ns(),
                message="manually requested rollback",
            ),
        )


def _check_request(spec: ServiceSpec, existing: Service | None) -> None:
    """Check everything in a spec that does not depend on other objects."""
    check_spec(spec)
    check_labels(spec)
    check_socket_bypasses(spec, existing.spec if existing else None)


def _check_same_mode(spec: ServiceSpec, existing: Service) -> None:
    if get_mode(spec) != get_mode(existing.spec):
        raise NotImplementedInSwarm("service mode change is not allowed")


def _list_autoscale_warnings(requested: ServiceSpec, stored: ServiceSpec) -> list[str]:
    """Return a warning if autoscaling overrides the requested number of replicas."""
    requested_mode = requested.Mode.Replicated
    stored_mode = stored.Mode.Replicated
    if find_scaling(stored) is None or requested_mode == stored_mode or stored_mode is None:
        return []
    return [
        f"service {stored.Name} autoscales: its number of replicas remains {stored_mode.Replicas}"
    ]


def _has_seen_current_spec(service: Service, version: int) -> bool:
    """Return whether a client that read `version` has seen the service's current spec.

    Writes of addresses or update status do not conflict with a spec change. After a rollback,
    `spec_version` does not show when the spec changed, so only the latest version is accepted.
    """
    is_older = service.spec_version < service.previous_spec_version
    if is_older or service.update_state.startswith("rollback"):
        return version == service.version
    return service.spec_version < version <= service.version


def _matches_filters(service: Service, filters: Filters) -> bool:
    """Return whether the service passes the filters; `id` and `name` match prefixes."""
    spec = service.spec
    return (
        matches_prefix(filters, "id", service.id)
        and matches_prefix(filters, "name", spec.Name)
        and filters.match_labels(spec.Labels or {})
        and filters.match_exact("mode", get_mode(spec))
        and filters.match_exact("runtime", spec.TaskTemplate.Runtime or "container")
    )


def start_job(spec: ServiceSpec, now_ns: int) -> JobStatus:
    """Return a new job's status: running now, or waiting for its schedule if it has one."""
    if get_schedule_text(spec)[0]:
        return JobStatus(considered_ns=now_ns)
    return JobStatus(last_execution_ns=now_ns)


def update_job(job: JobStatus, old: ServiceSpec, new: ServiceSpec, now_ns: int) -> JobStatus:
    """Return the status that reruns an updated job; a scheduled job reruns only if forced.

    A changed schedule counts from `now_ns`.
    """
    is_forced = old.TaskTemplate.ForceUpdate != new.TaskTemplate.ForceUpdate
    if is_forced or not get_schedule_text(new)[0]:
        return begin_run(job, now_ns)
    if get_schedule_text(old) != get_schedule_text(new):
        return replace(job, considered_ns=now_ns)
    return job


def _count_tasks(service: Service, tasks: list[Task]) -> ServiceStatusView:
    """Count running, desired and completed tasks; for a job, only its current iteration.

    The desired count is the replicas, a replicated job's `MaxConcurrent`, or a global service's
    unfinished tasks. Only jobs have completed tasks, counted once per slot.
    """
    mode = service.spec.Mode
    is_job = get_mode(service.spec) in JOB_MODES
    iteration = service.job.iteration if service.job is not None else None
    current = [task for task in tasks if not is_job or task.job_iteration == iteration]
    # Deduplicate: a node that was lost and came back may have completed a second task.
    completed_slots = {
        get_slot_key(task) for task in current if task.status.state is TaskState.COMPLETE
    }
    completed = len(completed_slots) if is_job else 0
    if mode.Replicated is not None:
        desired = mode.Replicated.Replicas or 0
    elif mode.ReplicatedJob is not None:
        desired = mode.ReplicatedJob.MaxConcurrent or 0
    else:
        # One per node that has an unfinished task.
        active_state = TaskState.COMPLETE if is_job else TaskState.RUNNING
        desired = sum(
            task.desired_state <= active_state and task.status.state is not TaskState.COMPLETE
            for task in current
        )
    return ServiceStatusView(
        RunningTasks=sum(map(is_serving, current)), DesiredTasks=desired, CompletedTasks=completed
    )

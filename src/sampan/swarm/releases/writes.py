"""Plan the transactions that change a service together with its phase in the release. Pure.

Each plan is empty once its phase is stored, so a new leader repeats no write, and no migration.
"""

from msgspec.structs import replace

from sampan.deploys.model import ChangeCancelled
from sampan.errors import Conflict
from sampan.swarm.control.services import start_job, update_job
from sampan.swarm.model import Release, Service, UpdateStatus, generate_id
from sampan.swarm.orchestrator.policies import JOB_MODES, get_mode
from sampan.swarm.orchestrator.scheduled import begin_run
from sampan.swarm.orchestrator.tasks import has_task_terminated, plan_shutdown
from sampan.swarm.releases import pins, specs
from sampan.swarm.releases.convergence import assess, is_working
from sampan.swarm.releases.record import ServicePhase, ServiceProgress
from sampan.swarm.service_labels import keep_scaled_replicas
from sampan.swarm.store.interface import Change, Create, Remove, Update
from sampan.swarm.store.tables import Tables
from sampan.wire.projects.stacks import ServiceAction, StackService
from sampan.wire.services import ServiceSpec


class ChangedExternally(Conflict):
    def __init__(self, name: str) -> None:
        super().__init__(f"another client has changed or removed the service {name}")


class ServiceWrites:
    """The transactions for one service of a release, as of one moment."""

    def __init__(self, tables: Tables, release: Release, name: str, now_ns: int) -> None:
        self._tables = tables
        self._release = release
        self._name = name
        self._now_ns = now_ns
        self._previous = release.target.previous.get(name)
        self._desired = release.target.services.get(name) or release.target.previous[name]
        self._current = tables.find_named(Service, self._desired.Spec.Name)
        self._progress = release.status.services.get(name)
        self._phase = self._progress.phase if self._progress else None

    def plan_removal(self) -> list[Change]:
        if self._phase:
            return []
        self._check_not_cancelled()
        removal: list[Change] = [Remove(self._current)] if self._current else []
        return [*removal, *self.plan_phase(ServicePhase.REMOVED)]

    def plan_install(self) -> list[Change]:
        """Plan the new spec. Raises ChangeCancelled or ChangedExternally."""
        if self._phase not in {None, ServicePhase.REMOVED}:
            return []
        # A service that was removed for a new mode must return, but a job must not begin.
        if self._phase is None or self._runs_job:
            self._check_not_cancelled()
        current = self._current
        previous = None if self._phase else self._previous
        desired = self._desired
        if current and previous and specs.is_same_version(previous.Spec, current.spec):
            if pins.find_pin(current.spec) != pins.find_pin(previous.Spec):
                desired = self._keep_with_data(desired)  # it has moved since the change was planned
        elif current or previous:
            raise ChangedExternally(self._name)
        is_rollback = bool(self._release.target.returns_to)
        write = self._update(current, desired, is_rollback) if current else self._create(desired)
        return [write, *self.plan_phase(ServicePhase.INSTALLING)]

    def plan_undo(self, error: str) -> list[Change]:
        """Plan the end of an installation: stop a job, or revert an update. A new service stays."""
        current = self._current
        if self._phase is not ServicePhase.INSTALLING:
            return []
        if current is None:
            raise ChangedExternally(self._name)
        failed = self.plan_phase(ServicePhase.FAILED, error)
        if specs.runs_once(current.spec):
            tasks = self._tables.list_service_tasks(current.id)
            stops = plan_shutdown(task for task in tasks if not has_task_terminated(task))
            return [Update(replace(current, spec=specs.suspend_job(current.spec))), *stops, *failed]
        previous = self._previous
        if previous is None or get_mode(previous.Spec) != get_mode(current.spec):
            return failed
        if not specs.list_differences(previous.Spec, current.spec):  # there is nothing to revert
            return self.plan_phase(ServicePhase.REVERTED, error)
        reverted = self._update(current, self._keep_with_data(previous), is_rollback=True)
        return [reverted, *self.plan_phase(ServicePhase.REVERTING, error)]

    def plan_phase(self, phase: ServicePhase, error: str = "") -> list[Change]:
        if phase is self._phase:
            return []
        progress = ServiceProgress(phase=phase, revision=self._tables.revision, error=error)
        status = self._release.status
        status = replace(status, services={**status.services, self._name: progress})
        return [Update(replace(self._release, status=status))]

    def _check_not_cancelled(self) -> None:
        """Raise ChangeCancelled after a cancellation, or once any service has failed."""
        status = self._release.status
        if status.cancel or any(progress.error for progress in status.services.values()):
            raise ChangeCancelled(status.cancel_reason)

    def _keep_with_data(self, service: StackService) -> StackService:
        volume_nodes = self._release.status.volume_nodes
        spec = pins.keep_with_data(self._tables, service.Spec, self._current, volume_nodes)
        return replace(service, Spec=spec)

    @property
    def _runs_job(self) -> bool:
        return self._release.target.planned[self._name].Action is ServiceAction.RUN

    def _create(self, service: StackService) -> Change:
        spec = keep_scaled_replicas(specs.pause_on_failure(service.Spec), None)
        if specs.runs_once(spec) and not self._runs_job:
            spec = specs.suspend_job(spec)
        return Create(
            Service(
                id=generate_id(),
                spec=spec,
                spec_version=self._tables.revision,
                registry_auth=service.RegistryAuth,
                job=start_job(spec, self._now_ns) if get_mode(spec) in JOB_MODES else None,
            )
        )

    def _update(self, current: Service, service: StackService, is_rollback: bool) -> Change:
        spec = keep_scaled_replicas(specs.pause_on_failure(service.Spec), current.spec)
        spec = specs.keep_equivalent_tasks(spec, current.spec)
        job = current.job
        status = None
        if job is None:
            spec = self._restart_dead_tasks(current, spec)
            if is_rollback:
                message = f"rollback by change {self._release.number} of the stack"
                status = UpdateStatus(
                    state="rollback_started", started_ns=self._now_ns, message=message
                )
        elif specs.is_cron_job(spec):
            job = update_job(job, current.spec, spec, self._now_ns)
        elif self._runs_job:
            job = begin_run(job, self._now_ns)
        elif not self._has_completed(current, spec):
            spec = specs.suspend_job(spec)
        updated = current.with_spec(spec)
        return Update(
            replace(updated, registry_auth=service.RegistryAuth, job=job, update_status=status)
        )

    def _has_completed(self, job: Service, spec: ServiceSpec) -> bool:
        """Return whether the job's completed tasks keep the swarm from running `spec`."""
        is_same_job = specs.runs_once(job.spec) and job.spec.Mode == spec.Mode
        return is_same_job and is_working(self._tables, job, self._now_ns)

    def _restart_dead_tasks(self, current: Service, spec: ServiceSpec) -> ServiceSpec:
        """Force an update if the spec alone would leave failed tasks without a successor."""
        if self._phase or not assess(self._tables, current.with_spec(spec), self._now_ns).dead:
            return spec
        return specs.with_force_update(spec, spec.TaskTemplate.ForceUpdate + 1)

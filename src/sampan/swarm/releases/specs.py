"""Read, compare and adapt the service specs of an atomic stack. Pure."""

from msgspec.structs import replace

from sampan.lib.ids import shorten_id
from sampan.swarm.agent.dependencies import list_file_ids
from sampan.swarm.control.image_ids import STACK_LABEL, get_container
from sampan.swarm.domains.files import list_domain_file_ids
from sampan.swarm.model import Service
from sampan.swarm.orchestrator.policies import (
    JOB_MODES,
    FailureAction,
    get_mode,
    get_placement,
    list_networks,
    list_ports,
)
from sampan.swarm.service_labels import get_schedule_text
from sampan.swarm.store.tables import Tables
from sampan.wire import codec
from sampan.wire.projects import service_differences
from sampan.wire.services import ServiceSpec, UpdatePolicy


def get_stack(spec: ServiceSpec) -> str:
    return (spec.Labels or {}).get(STACK_LABEL, "")


def map_services(tables: Tables, stack: str) -> dict[str, Service]:
    """Return the stack's existing services, by their names without its prefix."""
    return {
        service.spec.Name.removeprefix(f"{stack}_"): service
        for service in tables.all(Service)
        if get_stack(service.spec) == stack
    }


def is_cron_job(spec: ServiceSpec) -> bool:
    return bool(get_schedule_text(spec)[0])


def runs_once(spec: ServiceSpec) -> bool:
    """Return whether the spec is a job without a schedule, such as a migration."""
    return get_mode(spec) in JOB_MODES and not is_cron_job(spec)


def suspend_job(spec: ServiceSpec) -> ServiceSpec:
    """Return a replicated job that needs no completion, so that the swarm starts no task for it."""
    job = spec.Mode.ReplicatedJob
    mode = replace(spec.Mode, ReplicatedJob=job and replace(job, TotalCompletions=0))
    return replace(spec, Mode=mode)


def is_suspended(spec: ServiceSpec) -> bool:
    job = spec.Mode.ReplicatedJob
    return job is not None and job.TotalCompletions == 0


def pause_on_failure(spec: ServiceSpec) -> ServiceSpec:
    """Return a spec whose rolling updates stop at the first failure, for the leader to revert."""

    def adapt(policy: UpdatePolicy | None) -> UpdatePolicy | None:
        return policy and replace(
            policy, FailureAction=FailureAction.PAUSE.value, MaxFailureRatio=0
        )

    rollback = spec.RollbackConfig or spec.UpdateConfig
    return replace(spec, UpdateConfig=adapt(spec.UpdateConfig), RollbackConfig=adapt(rollback))


def with_constraints(spec: ServiceSpec, constraints: list[str] | None) -> ServiceSpec:
    placement = replace(get_placement(spec.TaskTemplate), Constraints=constraints)
    return replace(spec, TaskTemplate=replace(spec.TaskTemplate, Placement=placement))


def with_force_update(spec: ServiceSpec, count: int) -> ServiceSpec:
    return replace(spec, TaskTemplate=replace(spec.TaskTemplate, ForceUpdate=count))


def keep_replicas(spec: ServiceSpec, source: ServiceSpec) -> ServiceSpec:
    """Return `spec` with the replica count of `source`, if both are replicated services."""
    are_replicated = spec.Mode.Replicated and source.Mode.Replicated
    return replace(spec, Mode=source.Mode) if are_replicated else spec


def keep_equivalent_tasks(spec: ServiceSpec, current: ServiceSpec) -> ServiceSpec:
    """Return `spec` in a form that replaces the tasks of `current` only if they differ."""
    spec = with_force_update(spec, current.TaskTemplate.ForceUpdate)
    unchanged = replace(spec, TaskTemplate=current.TaskTemplate)
    return spec if list_differences(unchanged, spec) else unchanged


def list_differences(old: ServiceSpec, new: ServiceSpec) -> list[str]:
    """Describe each difference, except for forced restarts and what the leader itself adapts."""
    if old == new:
        return []
    if get_mode(old) != get_mode(new):
        return [f"mode {get_mode(old)} -> {get_mode(new)}"]
    if is_suspended(old) or is_suspended(new):
        old = suspend_job(old)
        new = suspend_job(new)
    documents = [codec.to_plain(with_force_update(pause_on_failure(s), 0)) for s in (old, new)]
    differences = service_differences.list_differences(*documents)
    before = get_container(old)
    after = get_container(new)
    if before.Image == after.Image and before.ImageID != after.ImageID:
        images = [shorten_id(container.ImageID) or container.Image for container in (before, after)]
        differences.insert(0, f"image {' -> '.join(images)}")
    return differences


def is_same_version(old: ServiceSpec, new: ServiceSpec) -> bool:
    """Return whether two specs differ at most in their replica counts and constraints."""
    old = keep_replicas(old, new)
    return not list_differences(with_constraints(old, None), with_constraints(new, None))


def list_published(spec: ServiceSpec) -> set[str]:
    """Return the fixed published ports, such as "8080/tcp"."""
    ports = list_ports(spec)
    return {f"{port.PublishedPort}/{port.Protocol}" for port in ports if port.PublishedPort}


def list_referenced_ids(tables: Tables, spec: ServiceSpec) -> set[str]:
    """Return the IDs of the networks, secrets and configs that a stored spec needs."""
    networks = {network.Target for network in list_networks(spec)}
    return networks | list_file_ids(spec.TaskTemplate) | list_domain_file_ids(tables, spec)

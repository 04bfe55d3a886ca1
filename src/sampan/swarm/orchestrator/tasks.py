"""Task constructors and predicates shared by the orchestrators.

A slot is the list of one replica's tasks that are desired to run. It has one task, or two while an
update starts the new task before the old one stops. Nothing here writes to the store.
"""

import hashlib
from collections.abc import Iterable

from msgspec.structs import replace

from sampan.swarm.model import (
    ID_LENGTH,
    Node,
    Service,
    ServiceEndpoint,
    Task,
    TaskBaseline,
    TaskStatus,
    encode_base36,
)
from sampan.swarm.orchestrator.policies import (
    get_endpoint_mode,
    get_placement,
    get_protocol,
    is_ingress,
    is_job,
    list_ports,
)
from sampan.swarm.scheduler import constraints
from sampan.swarm.service_labels import find_scaling
from sampan.swarm.states import NodeState, TaskState, is_terminal_state
from sampan.swarm.store.interface import Change, StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables
from sampan.swarm.task_settings import has_outdated_settings, has_readiness
from sampan.swarm.volume_moves import has_moving_volumes
from sampan.wire.services import PlacementRules, PortConfig, ServiceSpec, TaskSpec

DRAIN = "drain"
PAUSE = "pause"

Slot = list[Task]


def make_task(
    service: Service,
    now_ns: int,
    *,
    slot: int = 0,
    node_id: str = "",
    desired: TaskState = TaskState.RUNNING,
    predecessors: Iterable[Task] = (),
) -> Task:
    """Return a new task of the service's current spec. `predecessors` are its slot's tasks.

    The id is deterministic, so if two managers briefly both lead, the store accepts only one task.
    """
    return Task(
        id=_derive_id(service, slot, node_id, predecessors),
        spec=service.spec.TaskTemplate,
        spec_version=service.spec_version,
        service_id=service.id,
        service_name=service.spec.Name,
        service_labels=service.spec.Labels or {},
        slot=slot,
        node_id=node_id,
        status=TaskStatus(state=TaskState.NEW, timestamp_ns=now_ns, message="created"),
        desired_state=desired,
        job_iteration=get_iteration(service) if is_job(service) else None,
        metered=find_scaling(service.spec) is not None,
        baseline=get_baseline(service),
    )


def get_baseline(service: Service) -> TaskBaseline | None:
    """Return the baseline of the service's unfinished update (baseline.py), if it has one."""
    return service.update_status.baseline if service.update_status else None


def make_successor(service: Service, now_ns: int, old: Task, predecessors: Iterable[Task]) -> Task:
    """Return a new task for the slot of `old`, in desired state ready.

    Only a global task (slot 0) stays bound to the node of `old`.
    """
    node_id = "" if old.slot else old.node_id
    ready = TaskState.READY
    return make_task(
        service, now_ns, slot=old.slot, node_id=node_id, desired=ready, predecessors=predecessors
    )


def _derive_id(service: Service, slot: int, node_id: str, predecessors: Iterable[Task]) -> str:
    """Hash the service id, spec version, slot, node and newest predecessor into an id.

    A job uses its iteration instead of the spec version, which may change within a run.
    """
    run = f"run {get_iteration(service)}" if is_job(service) else f"spec {service.spec_version}"
    newest_ids = [predecessor.id for predecessor in sort_by_age(predecessors)[-1:]]
    digest = hashlib.sha256(" ".join([service.id, run, str(slot), node_id, *newest_ids]).encode())
    return encode_base36(int.from_bytes(digest.digest()[:16], "big"), ID_LENGTH)


def get_iteration(service: Service) -> int:
    """Return the job's current iteration, or 0 if the service has no job status."""
    return service.job.iteration if service.job else 0


def is_desired(task: Task) -> bool:
    """Return whether the task's desired state is ready, running or complete."""
    return task.desired_state <= TaskState.COMPLETE


def is_on_node(task: Task) -> bool:
    """Return whether the task has been assigned and has not terminated."""
    return TaskState.ASSIGNED <= task.status.state <= TaskState.RUNNING


def is_serving(task: Task) -> bool:
    """Return whether the task is running and desired, so that it may receive traffic."""
    return task.status.state == TaskState.RUNNING and is_desired(task)


def plan_shutdown(tasks: Iterable[Task]) -> list[Change]:
    """Return the changes that set the tasks' desired state to shutdown, where it is lower."""
    return [change for task in tasks for change in plan_desired_state(task, TaskState.SHUTDOWN)]


def plan_drain(task: Task, tables: Tables) -> list[Change]:
    """Plan the shutdown of a task whose successor starts afterwards; mark the last to serve."""
    if is_serving(task) and has_readiness(task):
        serving = filter(is_serving, tables.list_service_tasks(task.service_id))
        task = replace(task, is_last=all(other.id == task.id for other in serving))
    return plan_desired_state(task, TaskState.SHUTDOWN)


def plan_desired_state(task: Task, state: TaskState) -> list[Change]:
    """Return the change that raises the task's desired state; [] if it is already that high."""
    if task.desired_state >= state:
        return []
    return [Update(replace(task, desired_state=state))]


def advance_task(task: Task, state: TaskState, now_ns: int, message: str, err: str = "") -> Task:
    """Return a copy of the task with a new observed state; the transition is not checked."""
    status = replace(task.status, state=state, timestamp_ns=now_ns, message=message, err=err)
    return replace(task, status=status)


def is_available(node: Node) -> bool:
    """Return whether the node accepts new tasks: it is ready and its availability is active."""
    return node.status.state == NodeState.READY and node.spec.Availability in {"", "active"}


def is_unusable(node: Node | None) -> bool:
    """Return whether the node is removed, down or drained, so that its tasks must leave."""
    return node is None or node.status.state == NodeState.DOWN or node.spec.Availability == DRAIN


def can_run_on(spec: TaskSpec, node: Node) -> bool:
    """Return whether the node meets the spec's constraints and platforms."""
    rules = get_placement(spec)
    return constraints.is_node_allowed(rules.Constraints or (), node) and (
        constraints.has_platform(rules.Platforms or (), node)
    )


def affects_placement(event: StoreEvent) -> bool:
    """Return whether a node's event may change which tasks may run there.

    True for all events except updates that leave spec, role, state, address and description
    unchanged.
    """
    old = event.old
    new = event.item
    if not (
        isinstance(new, Node) and isinstance(old, Node) and event.action == StoreAction.UPDATED
    ):
        return True
    return (
        old.spec != new.spec
        or old.role != new.role
        or (old.status.state, old.status.addr) != (new.status.state, new.status.addr)
        or old.description != new.description
    )


def sort_by_age(tasks: Iterable[Task]) -> list[Task]:
    """Return the tasks, oldest first."""
    return sorted(tasks, key=lambda task: (task.first_version, task.created_ns, task.id))


def is_dirty(service: Service, task: Task, tables: Tables) -> bool:
    """Return whether the task must be replaced: it is outdated or marked to move.

    A task of another spec version is outdated only if its task template, its endpoint or one of
    the labels in task_settings.py differs. Changed constraints that its node still meets do not
    count.
    """
    if task.is_relocating:
        return True
    if service.spec_version and task.spec_version == service.spec_version:
        return False
    if has_outdated_settings(service, task):
        return True
    desired_spec = service.spec.TaskTemplate
    if desired_spec != task.spec and not _differs_in_met_constraints(desired_spec, task, tables):
        return True
    return task.endpoint is not None and not _matches_endpoint(service.spec, task.endpoint)


def find_pending_successor(slot: Iterable[Task]) -> Task | None:
    """Return the newest of a slot's desired tasks if it waits for an older task's volumes."""
    ordered = sort_by_age(slot)
    if len(ordered) < 2 or ordered[-1].desired_state != TaskState.READY:
        return None
    return ordered[-1] if has_moving_volumes(ordered[-1].spec) else None


def is_slot_dirty(service: Service, slot: Slot, tables: Tables) -> bool:
    """Return whether the slot needs an update: its task is out of date, or it has several.

    If a successor is waiting for moving volumes, only that successor is checked.
    """
    successor = find_pending_successor(slot)
    if successor is not None:
        return is_dirty(service, successor, tables)
    return len(slot) > 1 or (len(slot) == 1 and is_dirty(service, slot[0], tables))


def _differs_in_met_constraints(desired_spec: TaskSpec, task: Task, tables: Tables) -> bool:
    """Return whether only constraints have changed, and the task's node meets the new ones."""
    node = tables.find(Node, task.node_id)
    if node is None or _strip_constraints(desired_spec) != _strip_constraints(task.spec):
        return False
    return can_run_on(desired_spec, node)


def _strip_constraints(spec: TaskSpec) -> TaskSpec:
    """Return the spec without constraints; a placement that is then empty becomes None."""
    rules = replace(get_placement(spec), Constraints=None)
    empty = rules == PlacementRules()
    return replace(spec, Placement=None if empty else rules)


def _matches_endpoint(spec: ServiceSpec, endpoint: ServiceEndpoint) -> bool:
    """Return whether the endpoint has the spec's mode and ports; port 0 matches any."""
    requested = list_ports(spec)
    if endpoint.mode != get_endpoint_mode(spec) or len(requested) != len(endpoint.ports):
        return False
    return all(map(is_same_port, requested, endpoint.ports))


def is_same_port(requested: PortConfig, assigned: PortConfig) -> bool:
    """Return whether ports, protocol and publish mode match; published port 0 matches any."""
    return (
        requested.PublishedPort in {0, assigned.PublishedPort}
        and requested.TargetPort == assigned.TargetPort
        and (get_protocol(requested), is_ingress(requested))
        == (get_protocol(assigned), is_ingress(assigned))
    )


def has_task_terminated(task: Task) -> bool:
    return is_terminal_state(task.status.state)

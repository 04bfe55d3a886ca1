"""Judge from a service's tasks whether it has reached its spec. Pure."""

from collections import Counter
from collections.abc import Sequence

from msgspec import Struct

from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_job_counts, get_mode, get_replicas, is_job
from sampan.swarm.orchestrator.restart import list_occupants, may_restart
from sampan.swarm.orchestrator.tasks import (
    can_run_on,
    get_iteration,
    has_task_terminated,
    is_available,
    is_desired,
    is_dirty,
    is_on_node,
    is_serving,
    sort_by_age,
)
from sampan.swarm.releases import specs
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.tables import SlotKey, Tables, get_slot_key
from sampan.swarm.volume_moves import get_node_name

_FAILED_STATES = frozenset({TaskState.FAILED, TaskState.REJECTED})


class TaskCensus(Struct, frozen=True):
    """A service's tasks, compared with its spec."""

    wanted: int
    ready: Sequence[Task]  # they have the spec, and run or have completed for good
    pending: Sequence[Task]  # they have the spec, and are on their way
    dead: Sequence[Task]  # they have the spec and have failed, and nothing will restart them
    outdated: Sequence[Task]

    @property
    def is_reached(self) -> bool:
        return len(self.ready) == self.wanted and not (self.pending or self.outdated)

    def describe(self) -> str:
        """Return the number of ready tasks, and any obstacle that another task reports."""
        text = f"{len(self.ready)} of {self.wanted} tasks are ready"
        errors = [task.status.err for task in (*self.dead, *self.pending) if task.status.err]
        return f"{text}; {summarize_error(errors[0])}" if errors else text


def summarize_error(error: str) -> str:
    """Return an error without its log lines."""
    return error.partition("\n")[0].removesuffix("; its last log lines:")


def assess(tables: Tables, service: Service, now_ns: int) -> TaskCensus:
    """Sort the tasks that occupy the service's slots; for a job, those of its current run."""
    slots: dict[SlotKey, list[Task]] = {}
    for task in list_run_tasks(tables, service):
        slots.setdefault(get_slot_key(task), []).append(task)
    wanted = get_job_counts(service.spec)[1] if is_job(service) else get_replicas(service.spec)
    if get_mode(service.spec) in {Mode.GLOBAL, Mode.GLOBAL_JOB}:
        nodes = filter(is_available, tables.all(Node))
        eligible = {node.id for node in nodes if can_run_on(service.spec.TaskTemplate, node)}
        slots = {key: slot for key, slot in slots.items() if slot[0].node_id in eligible}
        wanted = len(eligible)
    ready = []
    pending = []
    dead = []
    outdated = []
    for slot in slots.values():
        for task in list_occupants(service, slot, now_ns):
            has_ended = has_task_terminated(task) or not is_desired(task)
            if not is_job(service) and is_dirty(service, task, tables):
                outdated.append(task)
            elif is_serving(task) and not is_job(service):
                ready.append(task)
            elif not has_ended or may_restart(task, slot, now_ns, job=is_job(service)):
                pending.append(task)
            elif task.status.state is TaskState.COMPLETE:
                ready.append(task)
            else:
                dead.append(task)
    return TaskCensus(wanted, ready, pending, dead, outdated)


def is_working(tables: Tables, service: Service, now_ns: int) -> bool:
    """Return whether a service runs its spec, a job has succeeded, or a cron job exists."""
    if specs.is_cron_job(service.spec):
        return True
    return not specs.is_suspended(service.spec) and assess(tables, service, now_ns).is_reached


def list_run_tasks(tables: Tables, service: Service) -> list[Task]:
    """Return the service's tasks, oldest first; for a job, only those of its current run."""
    iteration = get_iteration(service) if is_job(service) else None
    tasks = tables.list_service_tasks(service.id)
    return sort_by_age(task for task in tasks if task.job_iteration == iteration)


def list_failed(tables: Tables, service: Service, revision: int, now_ns: int) -> list[Task]:
    """Return the tasks of the current spec that were created after `revision` and have failed.

    An exit with status 0 is a failure if the task is meant to keep running.
    """

    def has_failed(task: Task) -> bool:
        if task.status.state is TaskState.COMPLETE:
            return may_restart(task, (), now_ns, job=is_job(service))
        return task.status.state in _FAILED_STATES

    return [
        task
        for task in list_run_tasks(tables, service)
        if task.first_version > revision
        and has_failed(task)
        and not is_dirty(service, task, tables)
    ]


def count_worst_slot(tasks: Sequence[Task]) -> int:
    """Return the highest number of these tasks that belong to one slot."""
    return max(Counter(map(get_slot_key, tasks)).values(), default=0)


def has_stopping_tasks(tables: Tables, service_name: str) -> bool:
    """Return whether old tasks still drain or stop on live nodes, even of a removed service."""
    if service := tables.find_named(Service, service_name):
        tasks = [task for task in tables.list_service_tasks(service.id) if not is_desired(task)]
    else:
        tasks = [task for task in tables.all(Task) if task.service_name == service_name]
    return any(is_on_node(task) and not is_node_lost(tables, task) for task in tasks)


def is_node_lost(tables: Tables, task: Task) -> bool:
    node = tables.find(Node, task.node_id)
    return node is None or node.status.state is NodeState.DOWN


def may_have_started(task: Task) -> bool:
    return task.status.state >= TaskState.ASSIGNED and task.status.state is not TaskState.REJECTED


def get_task_node_name(tables: Tables, task: Task) -> str:
    node = tables.find(Node, task.node_id)
    return get_node_name(node) if node else task.node_id


def describe_failure(tables: Tables, task: Task) -> str:
    """Return why a task did not become ready, or did not complete."""
    node = get_task_node_name(tables, task)
    if task.status.state in _FAILED_STATES:
        return f"its task on {node} failed: {task.status.err or task.status.message}"
    if task.status.state is TaskState.COMPLETE:
        return f"its task on {node} exited (0)"
    if task.job_iteration is None:
        return f"its task on {node} was stopped, and its restart policy allows no restart"
    return (
        f"its outcome is unknown, because its node {node} was lost or drained; "
        "check the data before you deploy again"
    )

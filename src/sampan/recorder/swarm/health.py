"""Find a swarm's problems in its store: nodes that are down, missing tasks, crash loops, failed
jobs and failed updates. The tasks are those that `service ps` lists, on whichever node they ran.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from msgspec.structs import replace

from sampan.engine.events import EventLog
from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.recorder.facts import SWARM_FAILURE, make_command, sanitize_line
from sampan.recorder.swarm.placement import explain_pending, is_unschedulable
from sampan.recorder.swarm.watch import SwarmHealth
from sampan.swarm.membership.routes import LEFT_MESSAGE
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_job_counts, get_mode, is_job
from sampan.swarm.orchestrator.tasks import DRAIN, is_dirty
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Store
from sampan.swarm.store.tables import Tables, get_slot_key
from sampan.swarm.task_settings import is_atomic
from sampan.wire.extensions.labels import ALERTS, read_labels
from sampan.wire.recorder.records import RecordedFact

_FAILURE_WINDOW_NS = 600 * NANOS  # older task failures are ignored
_TASK_DESCRIPTIONS = {
    TaskState.RUNNING: (facts.STARTED, "was running"),
    TaskState.COMPLETE: (facts.FINISHED, "finished"),
    TaskState.FAILED: (SWARM_FAILURE, "failed"),
    TaskState.REJECTED: (SWARM_FAILURE, "failed to start"),
    TaskState.ORPHANED: (SWARM_FAILURE, "was lost"),
}


async def report_failed_updates(store: Store, events: EventLog) -> None:
    """Notify the recorder of each failed update of a service, until cancelled."""
    with store.watch() as commits:
        async for commit in commits:
            for change in commit.events:
                if isinstance(change.item, Service) and isinstance(change.old, Service):
                    _report_if_failed(events, change.item, change.old)


def _report_if_failed(events: EventLog, new: Service, old: Service) -> None:
    """Record an `update_failed` note if the update state has just changed to a failure."""
    status = new.update_status
    if status and status.state != old.update_state and _has_update_failed(new):
        attributes = {
            "what": facts.SERVICE_UPDATE_FAILED,
            # The deploy of an atomic stack handles a paused update at once.
            "detail": "a new task failed" if is_atomic(new) else status.message,
            "alerts": _read_alerts_label(new),
        }
        events.record_note("service", "update_failed", new.spec.Name, None, **attributes)


def _has_update_failed(service: Service) -> bool:
    """Return whether the update is paused, or is being rolled back automatically.

    A requested rollback differs in that it keeps `previous_spec`.
    """
    if service.update_state == "rollback_started":
        return service.previous_spec is None
    return service.update_state in {"paused", "rollback_paused"}


def _read_alerts_label(service: Service) -> str:
    """Return the service's `alerts` label, or else its containers', or else ""."""
    container = service.spec.TaskTemplate.ContainerSpec
    labels = read_labels(container.Labels if container else None) | read_labels(service.spec.Labels)
    return labels.get(ALERTS, "")


def check_swarm(tables: Tables, now_ns: int) -> dict[str, SwarmHealth]:
    """Return the state of each node and service, by subject. Silenced services count as healthy."""
    states: dict[str, SwarmHealth] = {}
    for node in tables.all(Node):
        subject = f"node {get_node_name(node)}"
        health = check_node(node)
        if health.outage or subject not in states:  # hostnames aren't unique
            states[subject] = health
    for service in tables.all(Service):
        is_silenced = _read_alerts_label(service) == "false"
        health = SwarmHealth() if is_silenced else check_service(service, tables, now_ns)
        states[service.spec.Name] = health
    return states


def get_node_name(node: Node) -> str:
    """Return the node's sanitized hostname, or else its id."""
    return sanitize_line(node.description.hostname) or node.id


def check_node(node: Node) -> SwarmHealth:
    """Report a node that is down, unless it has left the swarm or is drained."""
    status = node.status
    if (
        status.state != NodeState.DOWN
        or status.message == LEFT_MESSAGE
        or node.spec.Availability == DRAIN
    ):
        return SwarmHealth()
    outage = RecordedFact(
        Subject=f"node {get_node_name(node)}",
        Kind=SWARM_FAILURE,
        Time=status.since_ns / NANOS,
        What="went down",
        Detail=f": {sanitize_line(status.message)}",
        Command="sampan node ls",
    )
    return SwarmHealth(outage=outage)


def check_service(service: Service, tables: Tables, now_ns: int) -> SwarmHealth:
    """Return a service's crash loop, and an outage if it has fewer tasks than desired.

    Starting and completed tasks count as present unless a recent task has an error. Only tasks of
    the current spec from the last ten minutes, or not yet running, explain a failure. Jobs are
    judged by their runs.
    """
    tasks = tables.list_service_tasks(service.id)
    if is_job(service):
        return _check_job(service, tasks, tables, now_ns)
    current = [task for task in tasks if not is_dirty(service, task, tables)]
    recent = [
        task
        for task in current
        if task.status.state < TaskState.RUNNING
        or task.status.timestamp_ns > now_ns - _FAILURE_WINDOW_NS
    ]
    crash_loop = _find_crash_loop(recent, tables)
    states = [task.status.state for task in tasks if task.desired_state <= TaskState.RUNNING]
    running = states.count(TaskState.RUNNING)
    starting = sum(TaskState.ASSIGNED <= state < TaskState.RUNNING for state in states)
    completed = len({task.slot for task in current if task.status.state == TaskState.COMPLETE})
    desired = count_desired(service, tasks)
    cause = _explain_errors(recent, tables)
    if running + (0 if cause else starting + completed) >= desired:
        return SwarmHealth(failure=crash_loop)
    detail = f"{running} of {desired} running" + (cause and f"; {cause}")
    return SwarmHealth(failure=crash_loop, outage=_make_outage(service, detail, now_ns))


def count_desired(service: Service, tasks: Iterable[Task]) -> int:
    """Return the replica count, or for other modes the number of tasks that should run."""
    if replicated := service.spec.Mode.Replicated:
        return replicated.Replicas or 0
    return sum(task.desired_state <= TaskState.RUNNING for task in tasks)


def has_task_failed(task: Task) -> bool:
    """Return whether the task is failed, rejected or orphaned."""
    return task.status.state in {TaskState.FAILED, TaskState.REJECTED, TaskState.ORPHANED}


def describe_task(task: Task, tables: Tables) -> RecordedFact:
    """Return a fact with a started task's last state, its node and its error."""
    status = task.status
    kind, summary = _TASK_DESCRIPTIONS.get(status.state, (facts.STOPPED, "was stopped"))
    node = tables.find(Node, task.node_id)
    location = f" on {get_node_name(node)}" if node else ""
    return RecordedFact(
        Subject=task.service_name,
        Kind=kind,
        Time=status.timestamp_ns / NANOS,
        What=summary,
        Detail=location + (status.err and f": “{_summarize_error(status.err)}”"),
        Container=task.name,
        ContainerId=status.container.container_id if status.container else "",
        Command=make_command("service ps --no-trunc", task.service_name),
    )


def _summarize_error(error: str) -> str:
    """Return a task's error without the log lines that follow a failed readiness check."""
    return sanitize_line(error.partition("\n")[0])


def _describe_latest(tasks: Iterable[Task], tables: Tables) -> RecordedFact:
    return describe_task(max(tasks, key=lambda task: task.status.timestamp_ns), tables)


def _make_outage(service: Service, detail: str, now_ns: int) -> RecordedFact:
    """Return a "was missing tasks" fact for the service."""
    return RecordedFact(
        Subject=service.spec.Name,
        Kind=SWARM_FAILURE,
        Time=now_ns / NANOS,
        What="was missing tasks",
        Detail=f": {detail}",
        Command=make_command("service ps --no-trunc", service.spec.Name),
    )


def _explain_errors(tasks: Sequence[Task], tables: Tables) -> str:
    """Return why a task is pending, or else the newest task's error, or an empty string."""
    if unmet := explain_pending(tasks, tables):
        return sanitize_line(unmet.cause)
    errors = [(task.created_ns, task.status.err) for task in tasks if task.status.err]
    return f"the last error was “{_summarize_error(max(errors)[1])}”" if errors else ""


def _find_crash_loop(recent: Sequence[Task], tables: Tables) -> RecordedFact | None:
    """Return the latest failure as a crash loop if one replica failed three times, or None.

    A reboot fails many replicas, but each only once.
    """
    failed = [task for task in recent if task.status.state == TaskState.FAILED]
    counts = Counter(map(get_slot_key, failed))
    if max(counts.values(), default=0) < facts.CRASH_LOOP_THRESHOLD:
        return None
    return replace(_describe_latest(failed, tables), What="failed in a crash loop")


def _check_job(service: Service, tasks: Sequence[Task], tables: Tables, now_ns: int) -> SwarmHealth:
    """Report the newest run that has failed or succeeded, and tasks that can't be scheduled.

    A failed task doesn't count if its slot has completed. An outage hides a success.
    """
    outage = None
    if pending := list(filter(is_unschedulable, tasks)):
        outage = _make_outage(service, _explain_errors(pending, tables), now_ns)
    health = SwarmHealth(is_job=True, outage=outage)
    runs = defaultdict[int, list[Task]](list)
    for task in tasks:
        if task.desired_state < TaskState.REMOVE:
            runs[task.job_iteration or 0].append(task)
    is_replicated = get_mode(service.spec) == Mode.REPLICATED_JOB
    required = get_job_counts(service.spec)[1] if is_replicated else 1
    for _, run in sorted(runs.items(), reverse=True):
        completed = {get_slot_key(task) for task in run if task.status.state == TaskState.COMPLETE}
        unfinished = [task for task in run if get_slot_key(task) not in completed]
        if failed := list(filter(has_task_failed, unfinished)):
            return replace(health, failure=_describe_latest(failed, tables))
        if not unfinished and len(completed) >= required:
            success = replace(_describe_latest(run, tables), Kind=facts.SUCCEEDED, What="succeeded")
            return health if outage else replace(health, success=success)
    return health

"""Add the swarm's state to the output of `why`. A node records only the tasks that it ran."""

from heapq import merge
from operator import attrgetter

from msgspec.structs import replace

from sampan.lib.units import NANOS
from sampan.recorder import facts
from sampan.recorder.facts import add_text, make_command
from sampan.recorder.swarm.health import (
    check_node,
    check_service,
    count_desired,
    describe_task,
    has_task_failed,
)
from sampan.recorder.swarm.placement import explain_pending
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import is_job
from sampan.swarm.orchestrator.tasks import is_serving
from sampan.swarm.releases.convergence import summarize_error
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.releases.specs import get_stack
from sampan.swarm.states import TaskState
from sampan.swarm.store.tables import Tables
from sampan.wire.recorder.arguments import hide_arguments
from sampan.wire.recorder.records import Advice, RecordedFact, SubjectTimeline

_BY_TIME = attrgetter("Time")


def extend_node_timeline(timeline: SubjectTimeline, node: Node) -> SubjectTimeline:
    """Set `Now` to the node's state; an outage becomes the headline unless a problem is open."""
    timeline = replace(timeline, Now=f"{node.status.state}, {node.spec.Availability or 'active'}")
    outage = check_node(node).outage
    return _set_headline(timeline, outage) if outage and not timeline.IsOpen else timeline


def extend_service_timeline(
    timeline: SubjectTimeline, service: Service, tables: Tables, since_s: float, now_ns: int
) -> SubjectTimeline:
    """Add a service's tasks on all nodes, and the reason why tasks are missing.

    Merges the facts of unrecorded tasks since `since_s`, and sets `Now` to the task count. An
    outage or a newer task may become the headline. Adds advice for placement, logs and failed jobs,
    and drops advice to start a task's container.
    """
    tasks = tables.list_service_tasks(service.id)
    recorded_containers = {fact.ContainerId for fact in timeline.Facts} - {""}
    recorded_times = {fact.Time for fact in timeline.Facts}
    unrecorded = []
    for task in tasks:
        if task.status.state >= TaskState.RUNNING and task.status.timestamp_ns >= since_s * NANOS:
            fact = describe_task(task, tables)
            if fact.ContainerId not in recorded_containers and fact.Time not in recorded_times:
                unrecorded.append(fact)
    unrecorded.sort(key=_BY_TIME)

    unmet = explain_pending(tasks, tables)
    outage = check_service(service, tables, now_ns).outage
    if outage and (unmet or not timeline.IsOpen):
        timeline = _set_headline(timeline, outage)
    elif not timeline.IsOpen and (headline := _choose_headline(timeline.Headline, unrecorded)):
        timeline = _set_headline(timeline, headline)

    if timeline.Headline and facts.is_failed_service_update(timeline.Headline):
        timeline = _explain_failed_update(timeline, service, tables)
    advice = [unmet.fix] if unmet else []
    if any(task.status.state == TaskState.FAILED for task in tasks):
        advice.append(Advice("Its log", make_command("service logs", timeline.Subject)))
    if is_job(service) and timeline.IsOpen and any(map(has_task_failed, tasks)):
        advice.append(
            Advice("Run it again", make_command("service update --force", timeline.Subject))
        )
    # The swarm replaces a task that has exited, so starting its container wouldn't help.
    starts = {make_command("start", task.name) for task in tasks}
    advice += [recorded for recorded in timeline.Advice if recorded.Command not in starts]
    return replace(
        timeline,
        Now=_format_task_count(service, tasks),
        Facts=list(merge(timeline.Facts, unrecorded, key=_BY_TIME)),
        Advice=advice,
    )


def _explain_failed_update(
    timeline: SubjectTimeline, service: Service, tables: Tables
) -> SubjectTimeline:
    """Name an atomic stack's failed change, and show its error and log lines."""
    stack = get_stack(service.spec)
    name = service.spec.Name.removeprefix(f"{stack}_")
    history = StackHistory(tables, stack)
    for entry in reversed(history.entries):
        progress = entry.status.services.get(name)
        if progress and progress.error:
            reason = hide_arguments(summarize_error(progress.error))
            advice = Advice("What has changed", make_command("stack history", stack))
            return replace(
                timeline,
                Context=facts.sanitize_line(f"in change {entry.number}, {reason}"),
                Lines=list(map(facts.sanitize_line, progress.error.splitlines()[1:])),
                Advice=[advice, *timeline.Advice],
            )
    return timeline


def _choose_headline(
    recorded: RecordedFact | None, unrecorded: list[RecordedFact]
) -> RecordedFact | None:
    """Return the last task failure after the recorded headline, or else the last newer fact.

    Only a failure replaces a recorded failure. None keeps the headline.
    """
    newer = [fact for fact in unrecorded if recorded is None or fact.Time > recorded.Time]
    if failures := [fact for fact in newer if fact.Kind == facts.SWARM_FAILURE]:
        return failures[-1]
    is_recorded_failure = recorded is not None and bool(recorded.Since)
    return newer[-1] if newer and not is_recorded_failure else None


def _set_headline(timeline: SubjectTimeline, headline: RecordedFact) -> SubjectTimeline:
    """Replace the headline; clear the resolution, context and lines, and advise its command."""
    advice = [Advice("See", headline.Command)]
    return replace(
        timeline, Headline=add_text(headline), Over=None, Context="", Lines=[], Advice=advice
    )


def _format_task_count(service: Service, tasks: list[Task]) -> str:
    running = sum(map(is_serving, tasks))
    if is_job(service):
        return f"{running} running in the swarm"
    return f"{running} of {count_desired(service, tasks)} running in the swarm"

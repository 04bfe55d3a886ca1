"""The baseline of an update: what the previous version serves, which new tasks must serve too.

    leader    sets `Task.baseline_request` on a few old tasks
    node      probes its task, and reports `TaskStatus.baseline`
    leader    stores the first answer as `UpdateStatus.baseline`; new tasks get a copy

A new task usually runs on another node than its predecessor, so only the leader can connect them.
The baseline survives a leader change, and is dropped when the update completes. Later restarts
therefore get no HTTP probe: a task must be able to start while its database is down. Pure.
"""

from msgspec.structs import replace

from sampan.lib.concurrency.clock import is_recent
from sampan.lib.units import NANOS
from sampan.swarm.model import BaselineRequest, Service, Task, TaskBaseline
from sampan.swarm.orchestrator.tasks import get_baseline, is_dirty, is_serving, sort_by_age
from sampan.swarm.store.interface import Change, Update
from sampan.swarm.store.tables import Tables
from sampan.swarm.task_settings import has_readiness, read_settings
from sampan.wire.extensions.labels import DOMAIN, DOMAIN_CHECK

ANSWER_TIMEOUT_NS = 15 * NANOS  # one probe may take 10 s
POLL_INTERVAL_NS = NANOS // 10
_MAX_PROBED_TASKS = 3  # the node of one task may just have been lost


def list_previous_tasks(service: Service, tables: Tables) -> list[Task]:
    """Return the serving tasks of earlier versions, oldest first."""
    return sort_by_age(
        task
        for task in tables.list_service_tasks(service.id)
        if is_serving(task) and is_dirty(service, replace(task, is_relocating=False), tables)
    )


def make_request(service: Service, now_ns: int) -> BaselineRequest:
    labels = read_settings(service)
    return BaselineRequest(
        id=now_ns, domain=labels.get(DOMAIN, ""), check=labels.get(DOMAIN_CHECK, "")
    )


def plan_requests(service: Service, tables: Tables, request: BaselineRequest) -> list[Change]:
    """Plan the request to the oldest tasks of the previous version."""
    tasks = list_previous_tasks(service, tables)[:_MAX_PROBED_TASKS]
    return [Update(replace(task, baseline_request=request)) for task in tasks]


def find_answer(service: Service, tables: Tables, request: BaselineRequest) -> TaskBaseline | None:
    """Return a node's answer, an empty baseline if no probed task still serves, or else None."""
    tasks = tables.list_service_tasks(service.id)
    probed = [task for task in tasks if task.baseline_request == request and is_serving(task)]
    for task in probed:
        if task.status.baseline and task.status.baseline.request_id == request.id:
            return task.status.baseline
    return None if probed else TaskBaseline()


def with_baseline(service: Service, baseline: TaskBaseline) -> Service:
    """Return the service with the baseline in its update status, if it has a status."""
    status = service.update_status
    return replace(service, update_status=status and replace(status, baseline=baseline))


def is_baseline_pending(service: Service, tables: Tables, now_ns: int) -> bool:
    """Return whether an update is about to record its baseline, so that new tasks must wait.

    Without the baseline, an additional replica of a broken release would get traffic.
    """
    return (
        service.update_state in {"", "updating", "rollback_started"}
        and get_baseline(service) is None
        and is_recent(service.updated_ns, 2 * ANSWER_TIMEOUT_NS, now_ns)
        and has_readiness(service)
        and bool(list_previous_tasks(service, tables))
    )

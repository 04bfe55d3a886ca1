"""Lists and inspects tasks, which clients cannot create or change.

The hidden `_up-to-date` filter selects tasks that match the service's current spec. The progress
display of `service create` and `service update` depends on it.
"""

from collections.abc import Sequence

from sampan.swarm.control import views
from sampan.swarm.control.lookup import get_object, matches_prefix
from sampan.swarm.control.nodes import check_filter_values
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.tasks import is_dirty
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store
from sampan.swarm.store.tables import Tables
from sampan.wire.filters import Filters
from sampan.wire.swarm_views import TaskView

FILTERS = ("_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service")
# `accepted` is what old clients ask for: every task that isn't meant to stop.
DESIRED_STATES = {
    "running": frozenset({TaskState.RUNNING}),
    "ready": frozenset({TaskState.READY}),
    "shutdown": frozenset({TaskState.SHUTDOWN, TaskState.COMPLETE, TaskState.REMOVE}),
    "accepted": frozenset({TaskState.ACCEPTED, TaskState.READY, TaskState.RUNNING}),
}


class Tasks:
    def __init__(self, store: Store) -> None:
        self._store = store

    def list(self, filters: Filters) -> Sequence[TaskView]:
        """Return the matching tasks, sorted by id; `id` and `name` match prefixes.

        Without a `runtime` filter, only container tasks are listed. Raises NotFound for an unknown
        service or node, and Internal for an unknown desired state.
        """
        filters.check_keys(FILTERS)
        tables = self._store.tables
        nodes = {get_object(tables, Node, reference).id for reference in filters.get("node")}
        check_filter_values(filters, "desired-state", DESIRED_STATES)
        desired = {
            state for value in filters.get("desired-state") for state in DESIRED_STATES[value]
        }
        runtimes = set(filters.get("runtime")) or {"container"}
        only_current = "_up-to-date" in filters and filters.get_boolean("_up-to-date")
        return [
            views.view_task(tables, task)
            for task in sorted(_list_candidates(tables, filters, nodes), key=lambda task: task.id)
            if matches_prefix(filters, "id", task.id)
            and matches_prefix(filters, "name", task.name)
            and filters.match_labels(task.service_labels)
            and (not nodes or task.node_id in nodes)
            and _get_runtime(task) in runtimes
            and (not desired or task.desired_state in desired)
            and (not only_current or is_up_to_date(tables, task))
        ]

    def inspect(self, reference: str) -> TaskView:
        """Return a task's view by id or id prefix. Raises ObjectMissing, AmbiguousReference."""
        return views.view_task(self._store.tables, get_object(self._store.tables, Task, reference))


def _list_candidates(tables: Tables, filters: Filters, nodes: set[str]) -> list[Task]:
    """Return the tasks of the filtered services, or else of `nodes`, or else all tasks.

    Raises ObjectMissing for an unknown service.
    """
    if "service" in filters:
        services = {
            get_object(tables, Service, reference).id for reference in filters.get("service")
        }
        return [task for service in services for task in tables.list_service_tasks(service)]
    return (
        [task for node in nodes for task in tables.list_node_tasks(node)]
        if nodes
        else tables.all(Task)
    )


def _get_runtime(task: Task) -> str:
    """Return the task's runtime; if unset, "container" with a container spec, else "attachment"."""
    return task.spec.Runtime or ("container" if task.spec.ContainerSpec else "attachment")


def is_up_to_date(tables: Tables, task: Task) -> bool:
    """Return whether the task's service exists and has the task's spec, or job iteration.

    A task that the orchestrator retains after a change of constraints counts too.
    """
    service = tables.find(Service, task.service_id)
    if service is None:
        return False
    if service.job is not None:
        return task.job_iteration == service.job.iteration
    return (
        task.spec_version == service.spec_version
        or task.spec == service.spec.TaskTemplate
        or not is_dirty(service, task, tables)
    )

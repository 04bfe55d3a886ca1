"""Tasks: list and inspect. Nobody outside creates or changes them.

The hidden filter `_up-to-date` keeps those that the service's present spec needn't replace; the
progress display of `service create` and `update` lives from it.
"""

from collections.abc import Callable, Sequence

from sampan.swarm.control import views
from sampan.swarm.control.lookup import find, has_prefix
from sampan.swarm.control.nodes import BadFilter
from sampan.swarm.model import Node, Service, Task
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Store
from sampan.swarm.store.tables import Tables
from sampan.wire.filters import Filters
from sampan.wire.swarm_views import TaskView

FILTERS = ("_up-to-date", "desired-state", "id", "label", "name", "node", "runtime", "service")
# `accepted` is what old clients ask for: everything that isn't to stop.
DESIRED = {
    "running": frozenset({TaskState.RUNNING}),
    "ready": frozenset({TaskState.READY}),
    "shutdown": frozenset({TaskState.SHUTDOWN, TaskState.COMPLETE, TaskState.REMOVE}),
    "accepted": frozenset({TaskState.ACCEPTED, TaskState.READY, TaskState.RUNNING}),
}

Test = Callable[[Task], bool]


class Tasks:
    def __init__(self, store: Store) -> None:
        self._store = store

    def list(self, filters: Filters) -> Sequence[TaskView]:
        """Return the matching tasks. Raises NotFound for an unknown service or node."""
        filters.check_keys(FILTERS)
        tables = self._store.tables
        tests = [*_make_identity_tests(tables, filters), *_make_state_tests(tables, filters)]
        return [
            views.view_task(tables, task)
            for task in sorted(_list_candidates(tables, filters), key=lambda each: each.id)
            if all(test(task) for test in tests)
        ]

    def inspect(self, text: str) -> TaskView:
        return views.view_task(self._store.tables, find(self._store.tables, Task, text))


def _list_candidates(tables: Tables, filters: Filters) -> list[Task]:
    """Return the tasks of the services or nodes that are filtered on, or all tasks."""
    if "service" in filters:
        services = {find(tables, Service, text).id for text in filters.get("service")}
        return [task for service in services for task in tables.tasks_of(service)]
    if "node" in filters:
        nodes = {find(tables, Node, text).id for text in filters.get("node")}
        return [task for node in nodes for task in tables.tasks_on(node)]
    return tables.all(Task)


def _make_identity_tests(tables: Tables, filters: Filters) -> list[Test]:
    """Build the predicates on tasks for the filters id, name, label and node."""
    tests: list[Test] = [
        lambda task: has_prefix(filters, "id", task.id),
        lambda task: has_prefix(filters, "name", task.name),
        lambda task: filters.match_labels(task.service_labels),
    ]
    if "node" in filters:
        nodes = {find(tables, Node, text).id for text in filters.get("node")}
        tests.append(lambda task: task.node_id in nodes)
    return tests


def _make_state_tests(tables: Tables, filters: Filters) -> list[Test]:
    """Build the predicates on tasks for the filters runtime, desired-state and _up-to-date."""
    runtimes = set(filters.get("runtime")) or {"container"}
    tests: list[Test] = [lambda task: _get_runtime(task) in runtimes]
    if "desired-state" in filters:
        wanted: set[TaskState] = set()
        for value in filters.get("desired-state"):
            if value not in DESIRED:
                raise BadFilter("desired-state", value)
            wanted |= DESIRED[value]
        tests.append(lambda task: task.desired_state in wanted)
    if "_up-to-date" in filters and filters.boolean("_up-to-date"):
        tests.append(lambda task: is_up_to_date(tables, task))
    return tests


def _get_runtime(task: Task) -> str:
    if task.spec.Runtime:
        return task.spec.Runtime
    return "container" if task.spec.ContainerSpec is not None else "attachment"


def is_up_to_date(tables: Tables, task: Task) -> bool:
    """Return whether the task is what its service's present spec asks for."""
    service = tables.find(Service, task.service_id)
    if service is None:
        return False
    if service.job is not None:
        return task.job_iteration == service.job.iteration
    if task.spec_version == service.spec_version:
        return True
    return task.spec == service.spec.TaskTemplate

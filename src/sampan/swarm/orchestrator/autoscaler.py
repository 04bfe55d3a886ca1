"""Autoscaling: adjusts a service's replica count to its tasks' load.

Loads arrive with task statuses (agent/load_meter.py). Decisions are stored with the service, so a
new leader can continue. The count does not change while an update is running or paused.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.swarm.agent.load_meter import SAMPLE_INTERVAL_NS
from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.policies import get_replicas
from sampan.swarm.orchestrator.rollout import IN_PROGRESS_STATES, PAUSED_STATES
from sampan.swarm.orchestrator.scaling import (
    CPU_UNIT,
    REQUESTS_UNIT,
    Loads,
    Scaling,
    decide_replicas,
    describe_load,
)
from sampan.swarm.orchestrator.tasks import is_desired, is_serving
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.service_labels import find_scaling, with_replicas
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update
from sampan.swarm.store.tables import Tables


class Autoscaler(Reconciler[str]):
    """Adjusts the replicas of services. Keys are ids of services."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all autoscaling services."""
        return (service.id for service in self.tables.all(Service) if find_scaling(service.spec))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the id of an autoscaling service that changed, or of one whose task's load did."""
        item = event.item
        old = event.old
        if isinstance(item, Service) and event.action != StoreAction.REMOVED:
            return (item.id,) if find_scaling(item.spec) else ()
        if isinstance(item, Task) and item.metered and isinstance(old, Task):
            return (item.service_id,) if _get_loads(item) != _get_loads(old) else ()
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the metering of the service's tasks, and the replicas that their load calls for.

        Requeues the key after SAMPLE_INTERVAL_NS. Does nothing if the service does not autoscale.
        The replicas don't change while an update is running or paused.
        """
        service = self.tables.find(Service, key)
        scaling = find_scaling(service.spec) if service else None
        if service is None or scaling is None:
            return
        now_ns = self.clock.now_ns()
        self.enqueue_after(key, SAMPLE_INTERVAL_NS)
        for task in self.tables.list_service_tasks(key):  # tasks may predate the autoscaling labels
            if is_desired(task) and not task.metered:
                yield [Update(replace(task, metered=True))]
        if service.update_state in IN_PROGRESS_STATES | PAUSED_STATES:
            return
        count = get_replicas(service.spec)
        loads = _collect_loads(scaling, self.tables.list_service_tasks(key))
        replicas, status = decide_replicas(scaling, count, loads, service.scaling, now_ns)
        if replicas != count or status != service.scaling:
            spec = with_replicas(service.spec, replicas)
            yield [Update(replace(service, spec=spec, scaling=status))]


def describe_loads(service: Service, tables: Tables) -> str | None:
    """Describe the service's measured and target loads; None if it does not autoscale.

    Returns "not yet measured for all tasks" while a load is missing.
    """
    if (scaling := find_scaling(service.spec)) is None:
        return None
    if not (loads := _collect_loads(scaling, tables.list_service_tasks(service.id))):
        return "not yet measured for all tasks"
    return "; ".join(describe_load(scaling, unit, loads[unit]) for unit in scaling.targets)


def _get_loads(task: Task) -> tuple[int | None, int | None]:
    """Return the task's CPU load and its connections per second."""
    return task.status.cpu, task.status.requests


def _collect_loads(scaling: Scaling, tasks: Iterable[Task]) -> Loads:
    """Return the running tasks' loads by unit, or {} until all have been measured.

    Older nodes do not count requests.
    """
    running = [task.status for task in tasks if is_serving(task)]
    loads = {
        CPU_UNIT: [status.cpu for status in running if status.cpu is not None],
        REQUESTS_UNIT: [status.requests for status in running if status.requests is not None],
    }
    is_complete = running and all(len(loads[unit]) == len(running) for unit in scaling.targets)
    return loads if is_complete else {}

"""Services that scale by themselves: their number of replicas follows their tasks' load.

Loads come with the tasks' statuses (agent/metering.py), and what was decided is in the store with
the service, so another leader goes on where this one ended. While an update goes on, or is paused,
the number stays.
"""

from collections.abc import Iterable, Iterator, Sequence

import msgspec

from sampan.swarm.agent.metering import PERIOD_NS
from sampan.swarm.model import Service, Task, TaskStatus
from sampan.swarm.orchestrator.policies import replicas_of
from sampan.swarm.orchestrator.rollout import GOING_ON
from sampan.swarm.orchestrator.scaling import CPU, REQUESTS, Loads, Scaling, decide
from sampan.swarm.orchestrator.tasks import is_wanted
from sampan.swarm.orchestrator.update import STOPPED
from sampan.swarm.reconciler import Group, Reconciler
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Action, Event, Update
from sampan.swarm.wishes import scaling_of, with_replicas


class Autoscaler(Reconciler[str]):
    """Keys are ids of services."""

    def seed(self) -> Iterator[str]:
        return (service.id for service in self.tables.all(Service) if scaling_of(service.spec))

    def keys(self, event: Event) -> Iterable[str]:
        item, old = event.item, event.old
        if isinstance(item, Service) and event.action != Action.REMOVED:
            return (item.id,) if scaling_of(item.spec) else ()
        if isinstance(item, Task) and item.metered and isinstance(old, Task):
            return (item.service_id,) if _loads(item) != _loads(old) else ()
        return ()

    def plan(self, key: str) -> Iterable[Group]:
        service = self.tables.find(Service, key)
        scaling = scaling_of(service.spec) if service else None
        if service is None or scaling is None:
            return
        now_ns = self.clock.now_ns()
        self.ask_each(key, PERIOD_NS)
        wanted = [task for task in self.tables.tasks_of(key) if is_wanted(task)]
        for task in wanted:  # of a service that didn't scale when it was made
            if not task.metered:
                yield [Update(msgspec.structs.replace(task, metered=True))]
        if service.update_state in GOING_ON | STOPPED:
            return
        running = [task.status for task in wanted if task.status.state == TaskState.RUNNING]
        count = replicas_of(service.spec)
        chosen, status = decide(scaling, count, _all(scaling, running), service.scaling, now_ns)
        if chosen != count or status != service.scaling:
            spec = with_replicas(service.spec, chosen)
            yield [Update(msgspec.structs.replace(service, spec=spec, scaling=status))]


def _loads(task: Task) -> tuple[int | None, int | None]:
    return task.status.cpu, task.status.requests


def _all(scaling: Scaling, running: Sequence[TaskStatus]) -> Loads:
    """Nothing until each task has been measured. Nodes of an older version don't count requests."""
    found = {
        CPU: [status.cpu for status in running if status.cpu is not None],
        REQUESTS: [status.requests for status in running if status.requests is not None],
    }
    whole = running and all(len(found[unit]) == len(running) for unit in scaling.aims)
    return found if whole else {}

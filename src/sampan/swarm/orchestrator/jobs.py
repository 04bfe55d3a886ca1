"""Jobs: tasks that run to completion, once per iteration of their service.

A replicated job has slots 1 to TotalCompletions, of which MaxConcurrent run at a time; a slot is
done when a task of it completed, and given up when its restart policy allows no more. A global
job runs once on every node that fits. Tasks are desired complete. Those of an earlier iteration
are removed, except for the history of a job with a schedule (scheduled.py). Failed tasks get their
successors from the restarter.
"""

from collections.abc import Iterable, Iterator

from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_job_counts, get_mode, is_job
from sampan.swarm.orchestrator.reaper import get_history_limit
from sampan.swarm.orchestrator.replicated import list_free_slots
from sampan.swarm.orchestrator.tasks import (
    affects_placement,
    can_run_on,
    get_iteration,
    has_task_terminated,
    is_available,
    is_desired,
    is_on_node,
    is_unusable,
    make_task,
    plan_desired_state,
)
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.service_labels import get_schedule_text
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import Create, StoreAction, StoreEvent

DEBOUNCE_NS = 100_000_000


class Jobs(Reconciler[str]):
    """Creates the tasks of jobs. Keys are ids of services."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all jobs, to plan at the start."""
        return (service.id for service in self.tables.all(Service) if is_job(service))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the id of a changed job, or of all global jobs if a node's placement changed.

        When a job's task has ended, requeues its job after `DEBOUNCE_NS` instead.
        """
        item = event.item
        if isinstance(item, Service):
            return () if event.action == StoreAction.REMOVED or not is_job(item) else (item.id,)
        if isinstance(item, Task) and item.job_iteration is not None:
            if has_task_terminated(item):  # debounce: planning scans all of the job's tasks
                self.enqueue_after(item.service_id, DEBOUNCE_NS)
            return ()
        if isinstance(item, Node) and affects_placement(event):
            return [
                service.id
                for service in self.tables.all(Service)
                if get_mode(service.spec) == Mode.GLOBAL_JOB
            ]
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the tasks of the job's current iteration, and retire those of earlier ones.

        Tasks of runs retained as history are shut down; older tasks are removed. Plans nothing
        before a scheduled job's first run.
        """
        service = self.tables.find(Service, key)
        if service is None or not is_job(service):
            return []
        if service.job is not None and not service.job.last_execution_ns and is_scheduled(service):
            return []  # the first run is not due yet
        current_tasks: list[Task] = []
        groups: list[ChangeGroup] = []
        oldest_kept = get_iteration(service) - self._count_kept_runs(service)
        for task in self.tables.list_service_tasks(key):
            if task.job_iteration == get_iteration(service):
                current_tasks.append(task)
            elif (task.job_iteration or 0) < oldest_kept:
                groups.append(plan_desired_state(task, TaskState.REMOVE))
            elif not has_task_terminated(task):
                groups.append(plan_desired_state(task, TaskState.SHUTDOWN))
        if get_mode(service.spec) == Mode.GLOBAL_JOB:
            groups.extend(self._plan_global(service, current_tasks))
        else:
            groups.extend(self._plan_replicated(service, current_tasks))
        return groups

    def _count_kept_runs(self, service: Service) -> int:
        """Return how many earlier runs are kept: the task history limit minus one.

        A negative limit keeps all runs. A job without a schedule keeps none.
        """
        if not is_scheduled(service):
            return 0
        limit = get_history_limit(self.tables)
        return get_iteration(service) if limit < 0 else max(0, limit - 1)

    def _plan_replicated(
        self, service: Service, current_tasks: list[Task]
    ) -> Iterator[ChangeGroup]:
        """Plan tasks for free slots, within MaxConcurrent and TotalCompletions."""
        max_concurrent, total = get_job_counts(service.spec)
        occupied = {
            task.slot: task for task in current_tasks if task.desired_state < TaskState.REMOVE
        }
        active = {task.slot for task in current_tasks if is_desired(task) and not _is_done(task)}
        count = min(max_concurrent - len(active), total - len(occupied))
        for slot in list_free_slots(occupied, count):
            yield [Create(self._make_task(service, slot=slot))]

    def _plan_global(self, service: Service, current_tasks: list[Task]) -> Iterator[ChangeGroup]:
        """Plan one task per eligible node, and remove unfinished tasks on unusable nodes."""
        covered_nodes = set()
        for task in current_tasks:
            if not is_unusable(self.tables.find(Node, task.node_id)):
                if _is_done(task) or task.desired_state < TaskState.REMOVE:
                    covered_nodes.add(task.node_id)
            elif not has_task_terminated(task):
                yield plan_desired_state(task, TaskState.REMOVE)
        for node in self.tables.all(Node):
            fits = is_available(node) and can_run_on(service.spec.TaskTemplate, node)
            if fits and node.id not in covered_nodes:
                yield [Create(self._make_task(service, node_id=node.id))]

    def _make_task(self, service: Service, *, slot: int = 0, node_id: str = "") -> Task:
        """Return a new task, held in `ready` while an earlier scheduled run is still stopping."""
        slot_tasks = self.tables.list_slot_tasks((service.id, slot, node_id))
        now_ns = self.clock.now_ns()
        must_wait = is_scheduled(service) and any(map(is_on_node, slot_tasks))
        desired = TaskState.READY if must_wait else TaskState.COMPLETE
        same_run = [task for task in slot_tasks if task.job_iteration == get_iteration(service)]
        return make_task(
            service, now_ns, slot=slot, node_id=node_id, desired=desired, predecessors=same_run
        )


def is_scheduled(service: Service) -> bool:
    """Return whether the job has a schedule, even if its time zone is unknown here."""
    return bool(get_schedule_text(service.spec)[0])


def _is_done(task: Task) -> bool:
    return task.status.state == TaskState.COMPLETE

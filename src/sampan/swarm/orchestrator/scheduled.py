"""Scheduled jobs: each due time starts a new iteration.

`JobStatus.considered_ns` records how far the schedule was evaluated. After a leader change, a job
that became due in the meantime runs once, late.
"""

from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from sampan.lib.concurrency.clock import CLOCK_CHECK_NS, correct_due_time, is_in_future
from sampan.lib.cron import CronSchedule
from sampan.swarm.model import JobStatus, Node, Service, Task
from sampan.swarm.orchestrator.policies import Mode, get_job_counts, get_mode
from sampan.swarm.orchestrator.tasks import has_task_terminated, is_desired, is_unusable
from sampan.swarm.reconciler import ChangeGroup, Reconciler
from sampan.swarm.service_labels import OVERLAP_REPLACE, OVERLAP_WAIT, find_schedule, get_overlap
from sampan.swarm.states import TaskState
from sampan.swarm.store.interface import StoreAction, StoreEvent, Update


class ScheduledJobs(Reconciler[str]):
    """Starts the runs of scheduled jobs. Keys are service ids."""

    def list_initial_keys(self) -> Iterator[str]:
        """Yield the ids of all jobs with a schedule."""
        return (service.id for service in self.tables.all(Service) if find_schedule(service.spec))

    def list_affected_keys(self, event: StoreEvent) -> Iterable[str]:
        """Return the job's id if a scheduled job changed or a job's task terminated."""
        item = event.item
        if isinstance(item, Service) and event.action != StoreAction.REMOVED:
            return (item.id,) if find_schedule(item.spec) else ()
        if isinstance(item, Task) and item.job_iteration is not None and has_task_terminated(item):
            return (item.service_id,)  # the next run may be waiting for this task
        return ()

    def plan(self, key: str) -> Iterable[ChangeGroup]:
        """Plan the job's next run if it is due; otherwise requeue the key for the due time.

        If the last run is still active, the overlap policy decides whether to replace it, wait for
        it, or record the new run as skipped.
        """
        service = self.tables.find(Service, key)
        schedule = find_schedule(service.spec) if service else None
        if service is None or schedule is None or (job := service.job) is None:
            return []
        now_ns = self.clock.now_ns()
        due_ns = find_next_due(schedule, job, now_ns)
        if due_ns is None or now_ns < due_ns:
            self.enqueue_at(key, due_ns or now_ns + CLOCK_CHECK_NS)
            return []
        overlap = get_overlap(service.spec)
        if overlap != OVERLAP_REPLACE and self._is_running(service, job):
            if overlap == OVERLAP_WAIT:
                self.enqueue_after(key, CLOCK_CHECK_NS)  # a task may also be lost with its node
                return []
            skipped = replace(job, considered_ns=now_ns, skipped_ns=due_ns)
            return [[Update(replace(service, job=skipped))]]
        return [[Update(replace(service, job=begin_run(job, now_ns)))]]

    def _is_running(self, service: Service, job: JobStatus) -> bool:
        """Return whether the last run has unfinished tasks, or only some of its slots exist."""
        run_tasks = [
            t
            for t in self.tables.list_service_tasks(service.id)
            if t.job_iteration == job.iteration
        ]
        if any(self._is_unfinished(service, task) for task in run_tasks):
            return True
        if not run_tasks or get_mode(service.spec) != Mode.REPLICATED_JOB:
            return False
        return len({task.slot for task in run_tasks}) < get_job_counts(service.spec)[1]

    def _is_unfinished(self, service: Service, task: Task) -> bool:
        """Return whether the task is active or restartable; a lost node's global task is not."""
        if not is_desired(task) or task.status.state == TaskState.COMPLETE:
            return False
        is_global = get_mode(service.spec) == Mode.GLOBAL_JOB
        return not (is_global and is_unusable(self.tables.find(Node, task.node_id)))


def find_next_due(schedule: CronSchedule, job: JobStatus, now_ns: int) -> int | None:
    """Return when the job is due next, or None if the schedule never matches again.

    The result is in the past for a missed run, and is corrected if the clock was set back. Counts
    from the later of `considered_ns` and `last_execution_ns`; older managers record only the
    latter.
    """
    is_future_execution = job.considered_ns and is_in_future(job.last_execution_ns, now_ns)
    since_ns = (
        job.considered_ns if is_future_execution else max(job.considered_ns, job.last_execution_ns)
    )
    due_ns = schedule.find_next_after(since_ns)
    return due_ns and correct_due_time(due_ns, now_ns, schedule.find_next_after)


def begin_run(job: JobStatus, now_ns: int) -> JobStatus:
    """Return the job's status for its next iteration, beginning now."""
    return replace(job, iteration=job.iteration + 1, last_execution_ns=now_ns, considered_ns=now_ns)

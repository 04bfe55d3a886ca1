"""Measures the load of this node's tasks for autoscaling.

Every 15 seconds, it computes CPU usage (in percent of the task's limit, or of one CPU) and accepted
connections per second. Both reach the store as part of the task's status. Changes below five
percentage points of CPU and 10% of the connection rate are not reported.
"""

import logging
from collections.abc import Callable, Iterable

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.swarm.agent.executor import TaskUsage
from sampan.swarm.agent.reports import StatusQueue
from sampan.swarm.agent.task_manager import TaskManager
from sampan.swarm.model import Task
from sampan.swarm.states import TaskState

log = logging.getLogger(__name__)

SAMPLE_INTERVAL_NS = 15 * NANOS
MIN_CPU_CHANGE_PERCENT = 5


class LoadMeter:
    """Reports the load of metered tasks periodically. `managers` lists all tasks of the node."""

    def __init__(
        self, managers: Callable[[], Iterable[TaskManager]], reports: StatusQueue, clock: Clock
    ) -> None:
        self._managers = managers
        self._reports = reports
        self._clock = clock
        # Task id -> last sample time and usage.
        self._samples: dict[str, tuple[int, TaskUsage]] = {}

    async def run(self) -> None:
        """Measure the metered tasks periodically until cancelled. Failures are logged."""
        while True:
            await self._clock.sleep(SAMPLE_INTERVAL_NS)
            metered = [manager for manager in self._managers() if _is_metered(manager)]
            self._samples = {
                manager.task.id: self._samples[manager.task.id]
                for manager in metered
                if manager.task.id in self._samples
            }
            for manager in metered:
                try:
                    await self._measure(manager)
                except SampanError as error:
                    log.warning(fields("task.not_metered", task=manager.task.id, why=error.message))
                except Exception:
                    log.exception(fields("task.metering_broke", task=manager.task.id))

    async def _measure(self, manager: TaskManager) -> None:
        """Sample the task's usage; if CPU load or connection rate changed enough, report both.

        The report also updates the manager's status. The first sample is only a baseline.
        """
        usage = await manager.controller.measure_usage()
        now_ns = self._clock.monotonic_ns()
        task = manager.task
        previous = self._samples.get(task.id)
        self._samples[task.id] = now_ns, usage
        if previous is None or now_ns <= previous[0] or not _is_metered(manager):
            return
        elapsed_ns = now_ns - previous[0]
        previous_usage = previous[1]
        status = manager.status
        cpu = compute_cpu_percent(usage.cpu_ns - previous_usage.cpu_ns, elapsed_ns, task)
        requests = compute_rate(usage.connections - previous_usage.connections, elapsed_ns)
        if _has_changed(status.cpu, cpu, MIN_CPU_CHANGE_PERCENT) or _has_changed(
            status.requests, requests, requests / 10
        ):
            manager.status = replace(status, cpu=cpu, requests=requests)
            self._reports.add(task.id, manager.status)


def _has_changed(previous: int | None, current: int, threshold: float) -> bool:
    """Return whether the value is the first, or changed by `threshold` (at least 1)."""
    return previous is None or abs(current - previous) >= max(1, threshold)


def _is_metered(manager: TaskManager) -> bool:
    """Return whether the task is running and its load is needed for autoscaling."""
    return manager.task.metered and manager.status.state == TaskState.RUNNING


def compute_cpu_percent(used_ns: int, elapsed_ns: int, task: Task) -> int:
    """Return CPU time as a percentage of the task's limit, or of one CPU without a limit."""
    limits = task.spec.Resources.Limits if task.spec.Resources else None
    nano_cpus = (limits.NanoCPUs if limits else 0) or NANOS
    return max(0, round(100 * used_ns * NANOS / (elapsed_ns * nano_cpus)))


def compute_rate(count: int, elapsed_ns: int) -> int:
    """Return the count per second, rounded and never negative."""
    return max(0, round(count * NANOS / elapsed_ns))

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
from sampan.swarm.agent.reports import Reports
from sampan.swarm.agent.task_manager import TaskManager
from sampan.swarm.model import Task
from sampan.swarm.states import TaskState

log = logging.getLogger(__name__)

PERIOD_NS = 15 * NANOS
STEP = 5


class LoadMeter:
    """Reports the load of metered tasks periodically. `managers` lists all tasks of the node."""

    def __init__(
        self, managers: Callable[[], Iterable[TaskManager]], reports: Reports, clock: Clock
    ) -> None:
        self._managers = managers
        self._reports = reports
        self._clock = clock
        self._before: dict[str, tuple[int, TaskUsage]] = {}  # task id -> last sample time and usage

    async def run(self) -> None:
        """Measure the metered tasks periodically until cancelled. Failures are logged."""
        while True:
            await self._clock.sleep(PERIOD_NS)
            wanted = [manager for manager in self._managers() if _is_metered(manager)]
            self._before = {
                manager.task.id: self._before[manager.task.id]
                for manager in wanted
                if manager.task.id in self._before
            }
            for manager in wanted:
                try:
                    await self._measure(manager)
                except SampanError as error:
                    log.warning(fields("task.not_metered", task=manager.task.id, why=error.message))
                except Exception:
                    log.exception(fields("task.metering_broke", task=manager.task.id))

    async def _measure(self, manager: TaskManager) -> None:
        """Measure the task's CPU load and connection rate, and report them if they changed."""
        used = await manager.controller.measure_usage()
        now_ns = self._clock.monotonic_ns()
        task = manager.task
        before = self._before.get(task.id)
        self._before[task.id] = now_ns, used
        if before is None or now_ns <= before[0] or not _is_metered(manager):
            return
        passed_ns = now_ns - before[0]
        earlier = before[1]
        known = manager.status
        cpu = compute_cpu_percent(used.cpu_ns - earlier.cpu_ns, passed_ns, task)
        requests = compute_rate(used.connections - earlier.connections, passed_ns)
        if _has_moved(known.cpu, cpu, STEP) or _has_moved(known.requests, requests, requests / 10):
            manager.status = replace(known, cpu=cpu, requests=requests)
            self._reports.add(task.id, manager.status)


def _has_moved(known: int | None, now: int, step: float) -> bool:
    """Return whether the value is the first, or changed by `threshold` (at least 1)."""
    return known is None or abs(now - known) >= max(1, step)


def _is_metered(manager: TaskManager) -> bool:
    """Return whether the task is running and its load is needed for autoscaling."""
    return manager.task.metered and manager.status.state == TaskState.RUNNING


def compute_cpu_percent(used_ns: int, passed_ns: int, task: Task) -> int:
    """Return CPU time as a percentage of the task's limit, or of one CPU without a limit."""
    limits = task.spec.Resources.Limits if task.spec.Resources else None
    allowed = (limits.NanoCPUs if limits else 0) or NANOS
    return max(0, round(100 * used_ns * NANOS / (passed_ns * allowed)))


def compute_rate(count: int, passed_ns: int) -> int:
    """Return the count per second, rounded and never negative."""
    return max(0, round(count * NANOS / passed_ns))

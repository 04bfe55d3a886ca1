"""Wait until a service of a running change is ready, and explain why it is not.

A task's node limits the time that the task has to become ready. Pulls and migrations have no limit.
Only the time during which no node works on any task of the service is limited here.
"""

import asyncio
from contextlib import aclosing, suppress

from sampan.deploys.model import CancelMode, ChangeCancelled
from sampan.errors import Conflict, SampanError
from sampan.lib.units import NANOS
from sampan.swarm.control.logs import LogSource
from sampan.swarm.messages import TaskLogOptions
from sampan.swarm.model import Service, Task
from sampan.swarm.orchestrator.policies import get_restart_policy, get_rollout, is_job
from sampan.swarm.orchestrator.rollout import IN_PROGRESS_STATES, PAUSED_STATES
from sampan.swarm.orchestrator.tasks import is_on_node
from sampan.swarm.releases import convergence, specs
from sampan.swarm.releases.convergence import TaskCensus
from sampan.swarm.releases.run import ReleaseRun
from sampan.swarm.releases.writes import ChangedExternally
from sampan.wire.projects.stacks import StackService

POLL_INTERVAL_NS = NANOS // 5
STALL_TIMEOUT_NS = 60 * NANOS
MAX_FIRST_STARTS = 3  # a new service may exit while it waits for a dependency
LOG_LINES = 20
_LOG_TIMEOUT_S = 5.0
_MAX_LOG_CHARS = 4000


class ServiceNotReady(Conflict):
    """A service has failed to become ready, or a job to complete."""


class ServiceWaits:
    """Every wait raises ChangeCancelled after `rollback --now`."""

    def __init__(self, run: ReleaseRun, logs: LogSource) -> None:
        self._run = run
        self._tables = run.store.tables
        self._clock = run.clock
        self._logs = logs

    def get_service(self, expected: StackService) -> Service:
        """Return the service. Raises ChangedExternally unless it has the expected version."""
        service = self._tables.find_named(Service, expected.Spec.Name)
        if service is None or not specs.is_same_version(expected.Spec, service.spec):
            raise ChangedExternally(expected.Name)
        return service

    async def await_ready(self, expected: StackService, revision: int, max_starts: int) -> None:
        """Wait until all tasks are ready, and those after `revision` for their monitor period.

        Raises ServiceNotReady after `max_starts` failures in one slot, or ChangedExternally.
        """
        rollout = get_rollout(expected.Spec.UpdateConfig)
        delays_ns = rollout.delay_ns + get_restart_policy(expected.Spec.TaskTemplate).delay_ns
        failed: dict[str, Task] = {}  # the swarm may delete them
        ready_ids: set[str] = set()
        active_ns = stable_ns = self._clock.monotonic_ns()
        while True:
            service = self.get_service(expected)
            now_ns = self._clock.now_ns()
            state = convergence.assess(self._tables, service, now_ns)
            for task in convergence.list_failed(self._tables, service, revision, now_ns):
                failed[task.id] = task
            await self._check_failures(service, state, list(failed.values()), max_starts)
            moment_ns = self._clock.monotonic_ns()
            new_ids = {task.id for task in state.ready if task.first_version > revision}
            if new_ids != ready_ids:
                ready_ids = new_ids
                stable_ns = moment_ns
            if state.is_reached and service.update_state not in IN_PROGRESS_STATES:
                is_monitored = new_ids and not is_job(service)
                if not is_monitored or moment_ns - stable_ns >= rollout.monitor_ns:
                    return
            if state.is_reached or any(map(is_on_node, state.pending)) or self._stops(expected):
                active_ns = moment_ns
            elif moment_ns - active_ns > STALL_TIMEOUT_NS + delays_ns:
                raise ServiceNotReady(state.describe())
            await self._pause()

    async def await_available(self, dependency: StackService) -> None:
        """Wait until an unchanged service has a ready task. Raises ServiceNotReady."""
        deadline_ns = self._clock.monotonic_ns() + STALL_TIMEOUT_NS
        while True:
            service = self.get_service(dependency)
            state = convergence.assess(self._tables, service, self._clock.now_ns())
            if state.ready or not state.wanted or is_job(service):
                return
            if self._clock.monotonic_ns() > deadline_ns:
                raise ServiceNotReady(f"service {dependency.Name} is down: {state.describe()}")
            await self._pause()

    async def await_stopped(self, service: StackService) -> None:
        """Wait until the service's old tasks have drained and stopped."""
        while self._stops(service):
            await self._pause()

    def _stops(self, service: StackService) -> bool:
        return convergence.has_stopping_tasks(self._tables, service.Spec.Name)

    async def _pause(self) -> None:
        status = self._run.release.status
        if status.cancel is CancelMode.DISCARD:
            raise ChangeCancelled(status.cancel_reason)
        await self._clock.sleep(POLL_INTERVAL_NS)

    async def _check_failures(
        self, service: Service, state: TaskCensus, failed: list[Task], max_starts: int
    ) -> None:
        """Raise ServiceNotReady if the service won't become ready."""
        is_paused = service.update_state in PAUSED_STATES and bool(state.outdated)
        is_final = is_paused or convergence.count_worst_slot(failed) >= max_starts
        if culprits := state.dead or (failed if is_final else ()):
            reason = convergence.describe_failure(self._tables, culprits[-1])
            if "\n" not in reason and (log := await self._read_log(culprits[-1])):
                reason += f"; its last log lines:\n{log}"
            raise ServiceNotReady(reason)
        if is_paused and service.update_status:
            raise ServiceNotReady(service.update_status.message)

    async def _read_log(self, task: Task) -> str:
        """Return the task's last log lines, as far as its node supplies them in time."""
        data = b""
        with suppress(SampanError, TimeoutError):
            batches = self._logs.read([task], TaskLogOptions(tail=LOG_LINES))
            async with asyncio.timeout(_LOG_TIMEOUT_S), aclosing(batches):
                async for batch in batches:
                    data += b"".join(line.data for line in batch)
        return data.decode(errors="replace").rstrip()[-_MAX_LOG_CHARS:]

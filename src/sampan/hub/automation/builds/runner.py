"""Execution of queued builds with limited concurrency.

If the hub stops for any reason, a running build remains `in progress` in the database and restarts
with the hub (queue.py), appending to the same log. Only a user's request makes a build `cancelled`.
"""

import asyncio
import logging
import shutil
from contextlib import suppress
from pathlib import Path

from msgspec import field

from sampan.hub.automation.builds import queue
from sampan.hub.automation.builds.executor import AutomatedBuildExecutor, AutomatedBuildOutcome
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import TaskGroup, run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 5.0
SWEEP_INTERVAL_S = 3600.0


class BuildRunner(BaseComponent):
    """Runs queued builds. Call `wake` and `cancel` on the event loop, after the commit."""

    database: HubDatabase
    workers: Workers
    executor: AutomatedBuildExecutor
    logs: BuildLogs
    scratch: Path
    max_concurrent: int
    _running: dict[int, asyncio.Task[None] | None] = field(default_factory=dict)
    _cancelled: set[int] = field(default_factory=set)
    _wake: asyncio.Event = field(default_factory=asyncio.Event)

    def wake(self) -> None:
        self._wake.set()

    def cancel(self, build_id: int) -> None:
        """Cancel a build that is running or has just been claimed."""
        self._cancelled.add(build_id)
        running = self._running.get(build_id)
        if running is not None:
            running.cancel()

    async def run(self) -> None:
        """Recover interrupted builds, then run queued builds until cancelled.

        Checks for new builds and cancel requests on `wake` and every POLL_INTERVAL_S, logging
        errors. Also removes the logs of deleted builds hourly.
        """
        await self._recover()
        async with TaskGroup() as tasks:
            sweep = run_periodically(
                self._sweep_logs, interval_s=SWEEP_INTERVAL_S, error_message="old logs not removed"
            )
            tasks.create_task(sweep)
            while True:
                try:
                    await self._apply_cancel_requests()
                    await self._start_pending(tasks)
                except Exception:  # keep the task alive: the next iteration may succeed
                    log.exception("builds not taken up")
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_INTERVAL_S):
                        await self._wake.wait()
                self._wake = asyncio.Event()

    async def _recover(self) -> None:
        """Clear the scratch directory, and requeue the builds interrupted by a shutdown.

        Notes the restart in each build's log and in the hub's log.
        """
        await self.workers.run(_clear_scratch, self.scratch)
        for build in await self.database.write(queue.recover):
            out = self.logs.make_writer(build.id)
            out.write_line("The hub was stopped: starting again")
            await out.flush()
            log.info(fields("build taken up again", build=build.id, attempt=build.attempts + 1))

    async def _apply_cancel_requests(self) -> None:
        """Stop running builds that were cancelled at another hub on this database."""
        if not self._running:
            return
        for build_id in await self.database.read(queue.list_cancel_requested):
            if build_id in self._running and build_id not in self._cancelled:
                self.cancel(build_id)

    async def _start_pending(self, tasks: TaskGroup) -> None:
        """Start pending builds up to the concurrency limit."""
        while len(self._running) < self.max_concurrent:
            if not await self.database.read(queue.has_pending):
                return
            build = await self.database.write(queue.claim)
            if build is None:
                return
            self._running[build.id] = None
            tasks.create_task(self._run_build(build))

    async def _run_build(self, build: AutomatedBuild) -> None:
        """Run a claimed build and record its outcome, unless the hub's shutdown interrupts it.

        A build cancelled since its claim is not started. An unexpected exception is logged and
        recorded as ERROR. Always frees the slot and wakes the runner.
        """
        log.info(fields("build started", build=build.id, tag=build.tag, attempt=build.attempts))
        outcome = AutomatedBuildOutcome(BuildStatus.CANCELLED, "cancelled")
        try:
            if build.id in self._cancelled:  # cancelled since it was claimed
                return
            self._running[build.id] = asyncio.current_task()
            outcome = await self.executor.run(build)
        except Exception:  # one failing build must not stop the runner
            log.exception("build broke build=%s", build.id)
            outcome = AutomatedBuildOutcome(
                BuildStatus.ERROR, "internal error; see the hub's log for details"
            )
        finally:
            self._running.pop(build.id, None)
            if outcome.state is not BuildStatus.CANCELLED or build.id in self._cancelled:
                await run_shielded(lambda: self._finish(build, outcome), what="end of a build")
            self._cancelled.discard(build.id)
            self.wake()

    async def _finish(self, build: AutomatedBuild, outcome: AutomatedBuildOutcome) -> None:
        """Store the build's outcome in the database, and log it."""
        await self.database.write(
            queue.finish, build.id, outcome.state, outcome.reason, digest=outcome.digest
        )
        log.info(fields("build ended", build=build.id, state=outcome.state, reason=outcome.reason))

    async def _sweep_logs(self) -> None:
        """Remove the logs of builds that are no longer listed."""
        ids = await self.workers.run(self.logs.list_ids)
        for build_id in set(ids) - await self.database.read(queue.filter_existing_ids, ids):
            await self.workers.run(self.logs.remove, build_id)


def _clear_scratch(scratch: Path) -> None:
    """Create the scratch directory, and delete a killed hub's leftover directories in it.

    The directory itself is retained, because polling may be using it.
    """
    scratch.mkdir(parents=True, exist_ok=True, mode=0o700)
    for leftover in list(scratch.iterdir()):
        shutil.rmtree(leftover, ignore_errors=True)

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
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.queue import AutomatedBuild, BuildStatus
from sampan.hub.automation.builds.work import BuildWork, Ending
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.concurrency.tasks import TaskGroup, repeat
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator

log = logging.getLogger(__name__)

LOOK_EVERY_S = 5.0
SWEEP_EVERY_S = 3600.0


class BuildRunner(Collaborator):
    """Runs queued builds. Call `wake` and `cancel` on the event loop, after the commit."""

    database: HubDatabase
    workers: Workers
    work: BuildWork
    logs: BuildLogs
    scratch: Path
    parallel: int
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
        """Run queued builds until cancelled."""
        await self._recover()
        async with TaskGroup() as tasks:
            sweep = repeat(self._sweep, every_s=SWEEP_EVERY_S, complaint="old logs not removed")
            tasks.create_task(sweep)
            while True:
                try:
                    await self._hear_cancels()
                    await self._fill(tasks)
                except Exception:  # keep the task alive: the next iteration may succeed
                    log.exception("builds not taken up")
                with suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_EVERY_S):
                        await self._wake.wait()
                self._wake = asyncio.Event()

    async def _recover(self) -> None:
        """Clear the scratch directory, and requeue the builds interrupted by a shutdown."""
        await self.workers.run(_clear, self.scratch)
        for build in await self.database.write(queue.recover):
            out = self.logs.writer(build.id)
            out.line("The hub was stopped: starting again")
            await out.flush()
            log.info(fields("build taken up again", build=build.id, attempt=build.attempts + 1))

    async def _hear_cancels(self) -> None:
        """Stop running builds that were cancelled at another hub on this database."""
        if not self._running:
            return
        for build_id in await self.database.read(queue.list_unwanted):
            if build_id in self._running and build_id not in self._cancelled:
                self.cancel(build_id)

    async def _fill(self, tasks: TaskGroup) -> None:
        """Start pending builds up to the concurrency limit."""
        while len(self._running) < self.parallel:
            if not await self.database.read(queue.has_pending):
                return
            build = await self.database.write(queue.claim)
            if build is None:
                return
            self._running[build.id] = None
            tasks.create_task(self._run(build))

    async def _run(self, build: AutomatedBuild) -> None:
        """Run a claimed build and record its outcome, unless the hub's shutdown interrupts it."""
        log.info(fields("build started", build=build.id, tag=build.tag, attempt=build.attempts))
        ending = Ending(BuildStatus.CANCELLED, "cancelled")
        try:
            if build.id in self._cancelled:  # cancelled since it was claimed
                return
            self._running[build.id] = asyncio.current_task()
            ending = await self.work.run(build)
        except Exception:  # one failing build must not stop the runner
            log.exception("build broke build=%s", build.id)
            ending = Ending(BuildStatus.ERROR, "internal error; see the hub's log for details")
        finally:
            self._running.pop(build.id, None)
            if ending.state is not BuildStatus.CANCELLED or build.id in self._cancelled:
                await run_shielded(lambda: self._finish(build, ending), what="end of a build")
            self._cancelled.discard(build.id)
            self.wake()

    async def _finish(self, build: AutomatedBuild, ending: Ending) -> None:
        await self.database.write(
            queue.finish, build.id, ending.state, ending.reason, digest=ending.digest
        )
        log.info(fields("build ended", build=build.id, state=ending.state, reason=ending.reason))

    async def _sweep(self) -> None:
        """Remove the logs of builds that are no longer listed."""
        ids = await self.workers.run(self.logs.list_ids)
        for build_id in set(ids) - await self.database.read(queue.filter_known_ids, ids):
            await self.workers.run(self.logs.remove, build_id)


def _clear(scratch: Path) -> None:
    """Delete leftovers of a killed hub, but not the directory, which polling may be using."""
    scratch.mkdir(parents=True, exist_ok=True, mode=0o700)
    for left in list(scratch.iterdir()):
        shutil.rmtree(left, ignore_errors=True)

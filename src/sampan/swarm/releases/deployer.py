"""The leader's component that runs every stored change of an atomic stack to its end."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress

from sampan.deploys.model import ChangeCancelled
from sampan.errors import SampanError
from sampan.lib.concurrency.clock import Clock
from sampan.lib.concurrency.tasks import background_tasks
from sampan.lib.log import fields
from sampan.swarm.control.image_ids import get_container
from sampan.swarm.control.logs import LogSource
from sampan.swarm.model import Release
from sampan.swarm.reconciler import UNAVAILABLE_RETRY_NS
from sampan.swarm.releases.actions import StackActions
from sampan.swarm.releases.history import is_running
from sampan.swarm.releases.outcome import plan_expiry, plan_result
from sampan.swarm.releases.run import ReleaseLost, ReleaseRun
from sampan.swarm.releases.waits import POLL_INTERVAL_NS
from sampan.swarm.store.interface import Change, Store, Update

log = logging.getLogger(__name__)


class StackDeployer:
    """`await_copies` returns whether two managers have the images within a time limit."""

    def __init__(
        self,
        store: Store,
        clock: Clock,
        logs: LogSource,
        await_copies: Callable[[set[str]], Awaitable[bool]],
    ) -> None:
        self._store = store
        self._clock = clock
        self._logs = logs
        self._await_copies = await_copies

    async def run(self) -> None:
        """Run the changes until cancelled. A cancellation leaves them to the next leader."""
        tasks: dict[str, asyncio.Task[None]] = {}
        with self._store.watch() as commits:
            async with background_tasks() as group:

                def start_changes() -> dict[str, asyncio.Task[None]]:
                    return {
                        release.id: tasks.get(release.id)
                        or group.create_task(self._finish(release.id))
                        for release in filter(is_running, self._store.tables.all(Release))
                    }

                tasks = start_changes()
                async for commit in commits:
                    if commit.touches(Release):
                        tasks = start_changes()

    async def _finish(self, release_id: str) -> None:
        """Run a change, and claim it again if a manager that no longer leads has taken it."""
        while (release := self._store.tables.find(Release, release_id)) and is_running(release):
            subject = {"stack": release.stack, "change": release.number}
            log.info(fields("running a change", **subject))
            try:
                await self._run_change(ReleaseRun(self._store, self._clock, release))
            except SampanError as error:
                log.warning(fields("change interrupted", reason=error.message, **subject))
                await self._clock.sleep(UNAVAILABLE_RETRY_NS)

    async def _run_change(self, run: ReleaseRun) -> None:
        tables = self._store.tables
        await run.claim()
        actions = StackActions(run, self._logs)
        async with background_tasks() as group:
            group.create_task(self._forward_cancellation(run))
            with suppress(ChangeCancelled):
                await self._await_images(run)
            await run.run_steps(actions.perform)
        await actions.finish_begun_steps()
        await run.save()
        # Clients create their files only while no change runs, so remove files before the end.
        while plan_expiry(tables, run.release):
            await run.commit(self._plan_expiry)
        await run.commit(
            lambda release: plan_result(
                tables, release, self._clock.now_ns(), is_complete=run.is_complete
            )
        )

    async def _await_images(self, run: ReleaseRun) -> None:
        """Before a deploy changes anything, let its images reach a second manager."""
        release = run.release
        target = release.target
        images = {
            get_container(service.Spec).ImageID
            for name, service in target.services.items()
            if name in target.planned
        } - {""}
        if not images or target.returns_to or release.status.services:
            return
        async with run.interruptible():
            if not await self._await_copies(images):
                log.warning(fields("only one manager has the images", stack=release.stack))

    def _plan_expiry(self, release: Release) -> list[Change]:
        """Plan one batch of removals, which applies only while the release is unchanged."""
        removals = plan_expiry(self._store.tables, release)
        return [Update(release), *removals][: self._store.max_changes]

    async def _forward_cancellation(self, run: ReleaseRun) -> None:
        with suppress(ReleaseLost):  # the steps notice that too
            while True:
                status = run.release.status
                await run.cancel(status.cancel, status.cancel_reason)
                await self._clock.sleep(POLL_INTERVAL_NS)

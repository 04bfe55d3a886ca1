"""Freezing and thawing the processes of a container.

The record is marked as paused before the freeze, and until after the thaw. If the daemon crashes in
between, the next daemon freezes the container again, so that it can be unpaused.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

from sampan.engine.containers import transitions
from sampan.engine.containers.live import NotRunning
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.errors import Conflict
from sampan.lib.ids import ContainerId
from sampan.linux.privileges import PrivilegedFeature, read_privileges
from sampan.runtime.monitor_control import MonitorGone


class Pauser(ContainerOperation):
    async def pause(self, name_or_id: str) -> None:
        """Wait for a start in progress and for data claims, freeze the container, publish `pause`.

        If the freeze fails, the record is marked as not paused again. Raises NoSuchContainer,
        Conflict (not running, restarting, paused already), and Unsupported if this engine cannot
        pause.
        """
        target = await self.live.starts.get_after_start(self.registry, name_or_id)
        async with self._lock_when_unclaimed(target.id) as container:
            if not container.state.running:
                raise NotRunning(container.id)
            if container.state.restarting:
                raise Conflict(
                    f"container {container.id} is restarting, wait until the container is running"
                )
            if container.state.paused:
                raise Conflict(f"container {container.id} is already paused")
            read_privileges().require(PrivilegedFeature.PAUSE)
            task = self.live.get_task(container.id)
            await self.registry.update(container.id, partial(transitions.set_paused, value=True))
            try:
                await task.pause()
            except BaseException as error:
                await self.registry.update(
                    container.id, partial(transitions.set_paused, value=False)
                )
                if isinstance(error, MonitorGone):  # the container is exiting
                    raise NotRunning(container.id) from error
                raise
        self.publish(container, "pause")

    async def unpause(self, name_or_id: str) -> None:
        """Wait for data claims, thaw the container, and publish `unpause` and its health status.

        Raises NoSuchContainer, and Conflict if it is not paused.
        """
        async with self._lock_when_unclaimed(self.registry.get(name_or_id).id) as container:
            if not container.state.paused:
                raise Conflict(f"container {container.id} is not paused")
            await self.live.get_task(container.id).resume()
            await self.registry.update(container.id, partial(transitions.set_paused, value=False))
        self.publish(container, "unpause")
        if health := container.state.health:  # as with dockerd: Traefik ignores `unpause`
            self.publish(container, f"health_status: {health.status}")

    @asynccontextmanager
    async def _lock_when_unclaimed(self, identifier: ContainerId) -> AsyncIterator[Container]:
        """Hold the lifecycle lock once no data claim blocks the container; yield its record."""
        while True:
            await self.claims.admit(self.registry.get(identifier))
            async with self.registry.lock_with_timeout(identifier):
                if not self.claims.is_blocked(container := self.registry.get(identifier)):
                    yield container
                    return

"""Client operations that act on both the old and the new container during an update.

A container that is being replaced (engine/updates) has a hidden counterpart. The ID or name of
either refers to both. Outside an update, each operation acts on the one container.

    stop, kill, rm    stop both, and cancel the update
    pause, signals    go to the running containers; the update waits during a pause
    update, connect   change both
    start             does nothing
    restart           waits for the update to finish
"""

import signal
from collections.abc import Callable, Sequence
from contextlib import suppress

from msgspec.structs import replace

from sampan.engine.containers.record import (
    AFTER,
    RETIRED,
    UNSTARTED,
    Container,
    mark_stop_requested,
)
from sampan.engine.containers.registry import PATIENCE_S
from sampan.engine.containers.run.connect import Connections, ContainerNotConnected
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.run.run_resources import together
from sampan.engine.containers.run.stop import CannotKill, Stopper, is_ending
from sampan.engine.containers.run.update import Updater
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import Denied, NotFound, NotModified
from sampan.runtime.signals import parse_signal
from sampan.wire.container_views import UpdateRequest
from sampan.wire.containers import EndpointSettings

Halves = list[Container]  # the visible container, then its hidden counterparts


class ServiceVerbs(ContainerVerb, kw_only=True):
    stopper: Stopper
    pauser: Pauser
    updater: Updater
    connections: Connections

    async def start(self, text: str) -> None:
        """Start the container, after waiting for any update that will leave it stopped."""
        halves = await self._settle(text, lambda halves: not any(map(_is_leaving, halves)))
        await self.stopper.starter.start(halves[0].id)

    async def restart(self, text: str, timeout_s: int | None, signal_name: str | None) -> None:
        """Restart the container, after waiting for its update to be committed or reverted."""
        halves = await self._settle(text, lambda halves: len(_drop_retired(halves)) == 1)
        await self.stopper.restart(halves[0].id, timeout_s, signal_name)

    async def stop(self, text: str, timeout_s: int | None, signal_name: str | None) -> None:
        """Stop the container and its counterpart, and cancel its deploy or update.

        During an update, waits until one of the two containers has been removed.
        """

        async def stop_half(half: Container) -> None:
            with suppress(NotModified, NotFound):
                await self.stopper.stop(half.id, timeout_s, signal_name)

        await self._announce_request(text)
        if len(halves := self._list_halves(text)) == 1:
            if halves[0].state.status == "exited":  # a stop acknowledges a crash
                await self.registry.update_anyway(halves[0].id, _mark_ended_on_request)
            await self.stopper.stop(text, timeout_s, signal_name)
            if not (halves := await self._list_late_halves(halves[0])):
                return
        await self._call_off(halves)
        await together(*map(stop_half, halves))
        await self.live.starts.until(lambda: not all(half.id in self.registry for half in halves))

    async def kill(self, text: str, signal_name: str) -> None:
        """Signal the container and its counterpart; a terminating signal cancels the update."""
        if is_ending(self.registry.get(text), parse_signal(signal_name or "KILL")):
            await self._announce_request(text)
        if len(halves := self._list_halves(text)) == 1:
            await self.stopper.kill(text, signal_name)
            is_end = is_ending(halves[0], parse_signal(signal_name or "KILL"))
            if not (is_end and (halves := await self._list_late_halves(halves[0]))):
                return
        if (number := parse_signal(signal_name or "KILL")) == signal.SIGKILL:
            await self.stop(halves[0].id, 0, "KILL")
            return
        if is_ending(halves[0], number):
            await self._call_off(halves)
        else:
            halves = await self._list_serving(text)
        for half in halves:
            with suppress(CannotKill, NotFound):
                await self.stopper.kill(half.id, signal_name)

    async def prepare_removal(self, text: str, *, force: bool) -> bool:
        """Revert the stop-first update of a container that is to be removed, including its data.

        Returns True if that already removed the container, as the update's hidden new container.
        """
        named = self.registry.find(text)
        if named is None or (named.state.running and not force):
            return False
        await self._announce_request(named.id)
        if self.claims.is_superseded(named):
            with suppress(NotModified, NotFound):
                await self.stop(named.id, 0, "KILL")
        elif named.succession and named.part.role == AFTER and named.state.pid:
            await self.stopper.end_by_force(named.id)  # the revert needs its record of writers
            return await self.live.starts.until(lambda: named.id not in self.registry, PATIENCE_S)
        return False

    async def pause(self, text: str) -> None:
        """Pause the container; during an update, pause its serving containers."""
        for half in await self._list_serving(text):
            await self.pauser.pause(half.id)

    async def unpause(self, text: str) -> None:
        """Unpause the container, and its hidden counterpart if that is paused."""
        paused: list[str] = [half.id for half in self._list_halves(text) if half.state.paused]
        for identifier in paused or [text]:
            await self.pauser.unpause(identifier)

    async def update(self, text: str, request: UpdateRequest) -> Sequence[str]:
        """Apply `docker update` to the container and its successor; return the warnings."""
        listed, *hidden = _drop_retired(self._list_halves(text))
        for half in hidden:
            with suppress(NotFound):
                await self.updater.update(half.id, request)
        return await self.updater.update(listed.id, request)

    async def connect(self, network: str, text: str, settings: EndpointSettings | None) -> None:
        """Connect the container and its successor, after any start-first overlap has ended."""
        listed, *hidden = _drop_retired(await self._settle(text, _runs_alone))
        await self.connections.connect(network, listed.id, settings)
        for half in hidden:
            with suppress(NotFound, Denied):  # the new version may be in that network anyway
                await self.connections.connect(network, half.id, settings)

    async def disconnect(self, network: str, text: str, *, force: bool) -> None:
        """Disconnect the container and its successor, after any start-first overlap has ended."""
        halves = await self._settle(text, _runs_alone) if self.registry.find(text) else []
        await self.connections.disconnect(network, halves[0].id if halves else text, force=force)
        for half in _drop_retired(halves[1:]):
            with suppress(NotFound, ContainerNotConnected):
                await self.connections.disconnect(network, half.id)

    async def _announce_request(self, text: str) -> None:
        """Cancel any deploy that would start the container again."""
        identifier = self.registry.get(text).id
        for observer in self.live.stop_request_observers:
            await observer(identifier)

    def _list_halves(self, text: str) -> Halves:
        """Return the visible container, then its hidden counterparts. Raises NoSuchContainer."""
        named = self.registry.get(text)
        listed = (named.succession and self.registry.find(named.succession.other)) or named
        return [listed, *self.registry.list_counterparts(listed.id)]

    async def _list_late_halves(self, stopped: Container) -> Halves:
        """Return the containers of an update that began during this stop, or an empty list.

        Such an update has found the container running, so it would start the service again.
        """

        def is_planned() -> bool:
            is_updated = stopped.id in self.claims.users.list_updated()
            return not is_updated or bool(self.registry.list_counterparts(stopped.id))

        await self.live.starts.until(is_planned, PATIENCE_S)
        halves = self._list_halves(stopped.id) if stopped.id in self.registry else []
        return halves if any(half.part.role != UNSTARTED for half in halves[1:]) else []

    async def _settle(self, text: str, is_settled: Callable[[Halves], bool]) -> Halves:
        """During an update, wait until its containers satisfy `is_settled`; return them.

        The name may pass to the new container during the wait.
        """
        if len(halves := self._list_halves(text)) == 1:
            return halves
        name = halves[0].name
        await self.live.starts.until(lambda: is_settled(self._list_halves(name)))
        return self._list_halves(name)

    async def _list_serving(self, text: str) -> Halves:
        """Return the update's containers that run and are not stopping, once there is one."""
        halves = await self._settle(text, lambda now: len(now) == 1 or any(map(_serves, now)))
        return list(filter(_serves, halves)) or halves

    async def _call_off(self, halves: Halves) -> None:
        """Commit the update's cancellation, so that the service remains stopped after a crash."""
        for half in halves[1:]:
            with suppress(NotFound):
                await self.registry.update(half.id, _mark_called_off)


def _mark_ended_on_request(container: Container) -> Container:
    return container if container.state.running else mark_stop_requested(container)


def _mark_called_off(half: Container) -> Container:
    return replace(half, succession=half.succession and replace(half.succession, called_off=True))


def _drop_retired(halves: Halves) -> Halves:
    return [half for half in halves if not half.succession or half.succession.role != RETIRED]


def _is_leaving(half: Container) -> bool:
    """Return whether this hidden container's update will leave the service stopped."""
    part = half.succession
    return part is not None and (part.called_off or part.role == UNSTARTED)


def _serves(half: Container) -> bool:
    return bool(half.state.pid) and not half.state.manually_stopped


def _runs_alone(halves: Halves) -> bool:
    """Return whether no start-first update runs the old and new container at the same time."""
    return not any(half.succession and half.succession.is_beside for half in halves)

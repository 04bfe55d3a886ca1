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

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import ROLE_RETIRED, ROLE_STOP_FIRST, ROLE_UNSTARTED, Container
from sampan.engine.containers.registry import LOCK_TIMEOUT_S
from sampan.engine.containers.run.connect import ContainerNotConnected, NetworkConnector
from sampan.engine.containers.run.pause import Pauser
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.containers.run.stop import CannotKill, Stopper, is_stop_signal
from sampan.engine.containers.run.update import Updater
from sampan.engine.containers.transitions import mark_stop_requested
from sampan.errors import Denied, NotFound, NotModified
from sampan.runtime.signals import parse_signal
from sampan.wire.container_views import UpdateRequest
from sampan.wire.containers import EndpointSettings

UpdateGroup = list[Container]  # the visible container, then its hidden counterparts


class UpdateAwareOperations(ContainerOperation, kw_only=True):
    stopper: Stopper
    pauser: Pauser
    updater: Updater
    connections: NetworkConnector

    async def start(self, name_or_id: str) -> None:
        """Start the container, after waiting for any update that will leave it stopped."""
        group = await self._wait_for_group(
            name_or_id, lambda group: not any(map(_will_stay_stopped, group))
        )
        await self.stopper.starter.start(group[0].id)

    async def restart(
        self, name_or_id: str, timeout_s: int | None, signal_name: str | None
    ) -> None:
        """Restart the container, after waiting for its update to be committed or reverted."""
        group = await self._wait_for_group(name_or_id, lambda group: len(_drop_retired(group)) == 1)
        await self.stopper.restart(group[0].id, timeout_s, signal_name)

    async def stop(self, name_or_id: str, timeout_s: int | None, signal_name: str | None) -> None:
        """Stop the container and its counterpart, and cancel its deploy or update.

        During an update, waits until one of the two containers has been removed. Otherwise raises
        NotModified if the container is not running, but still marks an exited one as manually
        stopped.
        """

        async def stop_member(member: Container) -> None:
            with suppress(NotModified, NotFound):
                await self.stopper.stop(member.id, timeout_s, signal_name)

        await self._notify_stop_request(name_or_id)
        if len(group := self._list_group(name_or_id)) == 1:
            if group[0].state.status == "exited":  # a stop acknowledges a crash
                await self.registry.update_best_effort(group[0].id, _mark_stopped_if_exited)
            await self.stopper.stop(name_or_id, timeout_s, signal_name)
            if not (group := await self._list_late_update_group(group[0])):
                return
        await self._cancel_update(group)
        await gather_all(*map(stop_member, group))
        await self.live.starts.wait_until(
            lambda: not all(member.id in self.registry for member in group)
        )

    async def kill(self, name_or_id: str, signal_name: str) -> None:
        """Signal the container and its counterpart; a stop signal cancels its deploy or update.

        During an update, SIGKILL acts as `stop` with no grace period, and signals that don't stop
        go only to the serving containers. Outside an update, raises CannotKill if the container is
        not running.
        """
        if is_stop_signal(self.registry.get(name_or_id), parse_signal(signal_name or "KILL")):
            await self._notify_stop_request(name_or_id)
        if len(group := self._list_group(name_or_id)) == 1:
            await self.stopper.kill(name_or_id, signal_name)
            is_stop = is_stop_signal(group[0], parse_signal(signal_name or "KILL"))
            if not (is_stop and (group := await self._list_late_update_group(group[0]))):
                return
        if (signum := parse_signal(signal_name or "KILL")) == signal.SIGKILL:
            await self.stop(group[0].id, 0, "KILL")
            return
        if is_stop_signal(group[0], signum):
            await self._cancel_update(group)
        else:
            group = await self._list_serving(name_or_id)
        for member in group:
            with suppress(CannotKill, NotFound):
                await self.stopper.kill(member.id, signal_name)

    async def prepare_removal(self, name_or_id: str, *, force: bool) -> bool:
        """Revert the stop-first update of a container that is to be removed, including its data.

        Also cancels its deploy. Does nothing if it is missing, or running without `force`. Returns
        True if the revert already removed the container, as the update's hidden new container.
        """
        container = self.registry.find(name_or_id)
        if container is None or (container.state.running and not force):
            return False
        await self._notify_stop_request(container.id)
        if self.claims.is_superseded(container):
            with suppress(NotModified, NotFound):
                await self.stop(container.id, 0, "KILL")
        elif (
            container.replacement
            and container.replacement_state.role == ROLE_STOP_FIRST
            and container.state.pid
        ):
            await self.stopper.force_kill(container.id)  # the revert needs its record of writers
            return await self.live.starts.wait_until(
                lambda: container.id not in self.registry, LOCK_TIMEOUT_S
            )
        return False

    async def pause(self, name_or_id: str) -> None:
        """Pause the container; during an update, pause its serving containers."""
        for member in await self._list_serving(name_or_id):
            await self.pauser.pause(member.id)

    async def unpause(self, name_or_id: str) -> None:
        """Unpause whichever of the container and its counterpart is paused.

        Raises Conflict if neither is.
        """
        paused: list[str] = [
            member.id for member in self._list_group(name_or_id) if member.state.paused
        ]
        for identifier in paused or [name_or_id]:
            await self.pauser.unpause(identifier)

    async def update(self, name_or_id: str, request: UpdateRequest) -> Sequence[str]:
        """Apply `docker update` to the container and its successor; return the warnings.

        A successor that is removed meanwhile is ignored.
        """
        visible, *hidden = _drop_retired(self._list_group(name_or_id))
        for member in hidden:
            with suppress(NotFound):
                await self.updater.update(member.id, request)
        return await self.updater.update(visible.id, request)

    async def connect(
        self, network: str, name_or_id: str, settings: EndpointSettings | None
    ) -> None:
        """Connect the container and its successor, after any start-first overlap has ended.

        A successor that is removed or already connected is ignored.
        """
        visible, *hidden = _drop_retired(await self._wait_for_group(name_or_id, _has_no_overlap))
        await self.connections.connect(network, visible.id, settings)
        for member in hidden:
            with suppress(NotFound, Denied):  # the new version may be in that network anyway
                await self.connections.connect(network, member.id, settings)

    async def disconnect(self, network: str, name_or_id: str, *, force: bool) -> None:
        """Disconnect the container and its successor, after any start-first overlap has ended.

        A successor that is removed or not connected is ignored.
        """
        group = (
            await self._wait_for_group(name_or_id, _has_no_overlap)
            if self.registry.find(name_or_id)
            else []
        )
        await self.connections.disconnect(
            network, group[0].id if group else name_or_id, force=force
        )
        for member in _drop_retired(group[1:]):
            with suppress(NotFound, ContainerNotConnected):
                await self.connections.disconnect(network, member.id)

    async def _notify_stop_request(self, name_or_id: str) -> None:
        """Await the stop request observers, which cancel any deploy that would start it again."""
        identifier = self.registry.get(name_or_id).id
        for observer in self.live.stop_request_observers:
            await observer(identifier)

    def _list_group(self, name_or_id: str) -> UpdateGroup:
        """Return the visible container, then its hidden counterparts. Raises NoSuchContainer."""
        container = self.registry.get(name_or_id)
        visible = (
            container.replacement and self.registry.find(container.replacement.other)
        ) or container
        return [visible, *self.registry.list_counterparts(visible.id)]

    async def _list_late_update_group(self, stopped: Container) -> UpdateGroup:
        """Return the containers of an update that began during this stop, or an empty list.

        Such an update has found the container running, so it would start the service again. First
        waits up to `LOCK_TIMEOUT_S` for the update to create its successor. An update whose
        successor is not to be started is ignored.
        """

        def is_planned() -> bool:
            is_updated = stopped.id in self.claims.users.list_updating()
            return not is_updated or bool(self.registry.list_counterparts(stopped.id))

        await self.live.starts.wait_until(is_planned, LOCK_TIMEOUT_S)
        group = self._list_group(stopped.id) if stopped.id in self.registry else []
        return (
            group
            if any(member.replacement_state.role != ROLE_UNSTARTED for member in group[1:])
            else []
        )

    async def _wait_for_group(
        self, name_or_id: str, is_settled: Callable[[UpdateGroup], bool]
    ) -> UpdateGroup:
        """During an update, wait until its containers satisfy `is_settled`; return them.

        The name may pass to the new container during the wait. There is no timeout. Outside an
        update, returns the one container immediately.
        """
        if len(group := self._list_group(name_or_id)) == 1:
            return group
        name = group[0].name
        await self.live.starts.wait_until(lambda: is_settled(self._list_group(name)))
        return self._list_group(name)

    async def _list_serving(self, name_or_id: str) -> UpdateGroup:
        """Return the update's containers that run and are not stopping, once there is one.

        Outside an update, return the container in any state.
        """
        group = await self._wait_for_group(
            name_or_id, lambda current: len(current) == 1 or any(map(_is_serving, current))
        )
        return list(filter(_is_serving, group)) or group

    async def _cancel_update(self, group: UpdateGroup) -> None:
        """Commit the update's cancellation, so that the service remains stopped after a crash."""
        for member in group[1:]:
            with suppress(NotFound):
                await self.registry.update(member.id, _mark_update_cancelled)


def _mark_stopped_if_exited(container: Container) -> Container:
    """Return the record marked as manually stopped, or unchanged if the container is running."""
    return container if container.state.running else mark_stop_requested(container)


def _mark_update_cancelled(member: Container) -> Container:
    """Return the record with `is_cancelled` set; unchanged if no update hides the container."""
    return replace(
        member, replacement=member.replacement and replace(member.replacement, is_cancelled=True)
    )


def _drop_retired(group: UpdateGroup) -> UpdateGroup:
    """Return the group without the old containers that a committed update has retired."""
    return [
        member
        for member in group
        if not member.replacement or member.replacement.role != ROLE_RETIRED
    ]


def _will_stay_stopped(member: Container) -> bool:
    """Return whether this hidden container's update will leave the service stopped."""
    replacement = member.replacement
    return replacement is not None and (
        replacement.is_cancelled or replacement.role == ROLE_UNSTARTED
    )


def _is_serving(member: Container) -> bool:
    """Return whether the container has a process and no stop request."""
    return bool(member.state.pid) and not member.state.manually_stopped


def _has_no_overlap(group: UpdateGroup) -> bool:
    """Return whether no start-first update runs the old and new container at the same time."""
    return not any(member.replacement and member.replacement.is_start_first for member in group)

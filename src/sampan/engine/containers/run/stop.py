"""Stopping, killing and restarting containers.

A stop first waits for a start in progress. It then commits the user's request, so that no restart
policy undoes it, even after a crash. It sends the stop signal, and SIGKILL after the timeout.
Finally it waits for `exits.py` to handle the exit. No lock is held while waiting.
"""

import asyncio
import logging
import signal
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from sampan.engine.causes import SHUTDOWN, caused_by
from sampan.engine.containers import record, transitions
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, NetworkShare
from sampan.engine.containers.registry import LOCK_TIMEOUT_S, NoSuchContainer
from sampan.engine.containers.run.dependencies import (
    get_namespace_owner,
    group_in_stop_order,
    is_reconnecting,
    map_dependencies,
)
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.errors import Conflict, Internal, NotModified, Unavailable
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.systemd import notify
from sampan.runtime.signals import InvalidSignal, parse_signal

log = logging.getLogger(__name__)

KILL_TIMEOUT_S = 30.0  # a process that survives this long is stuck in the kernel


class CannotKill(Conflict):
    def __init__(self, name_or_id: str, reason: str) -> None:
        super().__init__(f"cannot kill container: {name_or_id}: {reason}")


class Stopper(ContainerOperation, kw_only=True):
    """Stops containers. `timeout_s` is the default grace period before SIGKILL."""

    restarts: RestartManager
    starter: ContainerStarter
    timeout_s: int = 10

    async def stop(
        self, name_or_id: str, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Send the stop signal, and SIGKILL after the timeout (negative: never); wait for exit.

        Marks the container as manually stopped, and publishes `stop`. Waits for a start in
        progress. The signal and timeout default to the container's settings. Raises
        NoSuchContainer, NotModified if it is not running, and Internal if it survives SIGKILL.
        """
        container = await self.get_after_start(name_or_id)
        if not container.state.running:
            raise NotModified(f"container {container.id} is already stopped")
        signum = parse_signal(signal_name) if signal_name else choose_stop_signal(container)
        await self.registry.update(container.id, transitions.mark_stop_requested)
        await self._stop_pid_sharers(container)
        await self._terminate(container.id, signum, self._choose_timeout_s(container, timeout_s))
        self._publish(container.id, "stop")

    async def kill(self, name_or_id: str, signal_name: str = "") -> None:
        """Send a signal, by default SIGKILL, and publish `kill`.

        Only SIGKILL waits for the exit. SIGKILL, SIGTERM and the stop signal mark the container as
        manually stopped, and drain its traffic first. Any signal cancels a pending restart. Raises
        NoSuchContainer, CannotKill if it is not running, and InvalidSignal.
        """
        signum = parse_signal(signal_name) if signal_name else int(signal.SIGKILL)
        container = await self.get_after_start(name_or_id)
        if not container.state.running:
            raise CannotKill(name_or_id, f"container {container.id} is not running")
        if is_stop_signal(container, signum):
            await self.registry.update(container.id, transitions.mark_stop_requested)
            await self._stop_pid_sharers(container)
        if signum == signal.SIGKILL:
            await self.force_kill(container.id)
            return
        if container.state.restarting:
            await self._cancel_restart(container.id)
        if is_stop_signal(container, signum):
            await self.live.notify_stopping(container.id)
        await self._send_signal(container, signum)  # its next run may already have started

    async def restart(
        self, name_or_id: str, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Stop the container if it is running, start it, and publish `restart`.

        AutoRemove and the restart policy do not act in between. Raises the errors of a stop or a
        start.
        """
        container = await self.get_after_start(name_or_id)
        await self.stop_for_restart(container, timeout_s, signal_name)
        with suppress(NotModified):  # another client has started it
            await self.starter.start(container.id)
        self._publish(container.id, "restart")

    async def stop_for_restart(
        self, container: Container, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Stop a container that will be started again, and publish `stop` if it was running.

        AutoRemove and the restart policy do not act, and the container is not marked as manually
        stopped.
        """
        signum = parse_signal(signal_name) if signal_name else choose_stop_signal(container)
        self.restarts.suspend(container.id, will_restart=True)
        try:
            if container.state.running:
                await self._stop_pid_sharers(container)
                await self._terminate(
                    container.id, signum, self._choose_timeout_s(container, timeout_s)
                )
                self._publish(container.id, "stop")
        finally:
            self.restarts.resume(container.id)

    async def force_kill(self, identifier: ContainerId) -> None:
        """Send SIGKILL and wait until the exit is handled; cancel a pending restart.

        Does nothing for a stopped container. Does not mark the container as manually stopped.
        """
        await self._terminate(identifier, int(signal.SIGKILL), None)

    async def stop_all(self, fallback_timeout_s: float) -> None:
        """Stop all containers for shutdown, each after the containers that depend on it.

        `fallback_timeout_s` replaces an unlimited stop timeout. Extends systemd's timeout to cover
        the stops, and logs failures. Restart policies apply again when the next daemon starts.
        """
        running = [container for container in self.registry.list_all() if container.state.running]
        for container in running:
            self.restarts.suspend(container.id)
        graph = map_dependencies(running, self.registry.find)
        stops: dict[ContainerId, asyncio.Task[None]] = {}

        async def stop_after(
            dependents: list[asyncio.Task[None]], container: Container, timeout_s: float
        ) -> None:
            if dependents:
                await asyncio.wait(dependents)
            with caused_by(SHUTDOWN):
                await self._terminate(container.id, choose_stop_signal(container), timeout_s)

        total_s = 0.0
        for group in group_in_stop_order(running, self.registry.find):
            timeouts = [self._choose_timeout_s(container, None) for container in group]
            timeouts_s = [
                fallback_timeout_s if timeout is None else timeout for timeout in timeouts
            ]
            total_s += max(timeouts_s) + KILL_TIMEOUT_S
            earlier = dict(stops)
            for member, timeout_s in zip(group, timeouts_s, strict=True):
                dependents = [
                    task for dependent, task in earlier.items() if member.id in graph[dependent]
                ]
                stops[member.id] = asyncio.create_task(stop_after(dependents, member, timeout_s))
        if stops:
            notify(f"EXTEND_TIMEOUT_USEC={int(total_s * 1_000_000)}")
        for result in await asyncio.gather(*stops.values(), return_exceptions=True):
            if isinstance(result, Exception):
                log.error("container not stopped", exc_info=result)

    async def get_after_start(self, name_or_id: str) -> Container:
        """Return a container's record once no start or restart of it is underway.

        Raises NoSuchContainer and StillStarting.
        """
        container = self.registry.get(name_or_id)
        if not container.state.running and self.restarts.is_suspended(container.id):
            await self.live.starts.wait_until(
                lambda: not self.restarts.is_suspended(container.id), LOCK_TIMEOUT_S
            )
        return await self.live.starts.get_after_start(self.registry, container.id)

    # --- internals --------------------------------------------------------------------------------

    async def _terminate(
        self, identifier: ContainerId, signum: int, timeout_s: float | None
    ) -> None:
        """Send `signum`, then SIGKILL after `timeout_s` (None: never), and wait for the exit.

        Cancels a pending restart, and does nothing else without a process. Waits for data claims,
        drains traffic and thaws a paused container. Each signal publishes `kill`, and an expired
        nonzero timeout is reported to the recorder. Raises Internal if the process survives
        SIGKILL.
        """
        container = self.registry.find(identifier)
        if container is not None and container.state.restarting:
            await self._cancel_restart(identifier)
        container = self.registry.find(identifier)
        if container is None or not container.state.pid:
            return
        exited = self.live.wait_for_exit(identifier)
        try:
            await self.claims.admit_stop(
                container, exited, is_kill=timeout_s is None and signum == signal.SIGKILL
            )
            await self.live.notify_stopping(identifier)
            await self._send_signal(container, signum)
            if container.state.paused:
                await self._unpause(container)
            if signum != signal.SIGKILL and not await _exits_within(exited, timeout_s):
                log.info(fields("container.stop_timed_out", id=identifier, timeout_s=timeout_s))
                if timeout_s:
                    await self._record_timeout(container, signum, timeout_s)
                await self._send_signal(container, int(signal.SIGKILL))
            if not await _exits_within(exited, KILL_TIMEOUT_S):
                raise Internal(
                    f"cannot stop container: {identifier}: "
                    "tried to kill container, but did not receive an exit event"
                )
        finally:
            exited.cancel()

    async def _record_timeout(self, container: Container, signum: int, timeout_s: float) -> None:
        """Diagnose the stop timeout and report it to the recorder."""
        symptom = Symptom(SymptomKind.STOP_TIMED_OUT, stop_signal=signum)
        diagnosis = await self.live.diagnose(container, symptom)
        self.events.record_failure(container, "stop_timed_out", diagnosis, seconds=f"{timeout_s:g}")

    def is_being_replaced(self, container: Container) -> bool:
        """Return whether an update, its revert or a reconnection is going to stop the container."""
        if container.replacement or is_reconnecting(container):
            return True
        roles = {
            hidden.replacement_state.role
            for hidden in self.registry.list_counterparts(container.id)
        }
        is_stop_unfinished = record.ROLE_REVERTED in roles and container.state.manually_stopped
        return record.ROLE_STOP_FIRST in roles or is_stop_unfinished

    async def _stop_pid_sharers(self, owner: Container) -> None:
        """Stop the containers that share the PID namespace of an owner that is being replaced.

        Otherwise the kernel would kill them. The reconnector starts them again after the update.
        Each is marked as reconnecting first. AutoRemove containers are skipped.
        """
        if not self.is_being_replaced(owner):
            return
        for sharer in self.registry.list():
            shares_pid = sharer.host.PidMode == f"container:{owner.id}"
            will_reconnect = get_namespace_owner(sharer.host) == owner.id and not sharer.auto_remove
            if shares_pid and will_reconnect and sharer.state.pid:
                with suppress(NoSuchContainer):  # the owner must stop regardless
                    await self.stop_for_restart(
                        await self.registry.update(sharer.id, _mark_reconnecting)
                    )

    async def _cancel_restart(self, identifier: ContainerId) -> None:
        """Cancel a pending restart, wait for a start in progress, and clear `restarting`."""
        self.restarts.cancel(identifier)
        await self.live.starts.wait_for_start(identifier)
        async with self.registry.lock(identifier):
            container = self.registry.get(identifier)
            if container.state.restarting:
                await self.registry.update(identifier, transitions.cancel_restart)

    async def _send_signal(self, container: Container, signum: int) -> None:
        """Send a signal and publish `kill`; ignore a process that has just exited."""
        try:
            await self.live.get_task(container.id).kill(signum)
        except (Conflict, Unavailable):
            return
        self._publish(container.id, "kill", signal=str(signum))

    async def _unpause(self, container: Container) -> None:
        """Unpause the container, since a frozen process gets no signals, and publish `unpause`.

        The record changes in memory only. A process that has just exited is ignored.
        """
        try:
            await self.live.get_task(container.id).resume()
        except (Conflict, Unavailable):
            return
        await self.registry.update_in_memory(
            container.id, partial(transitions.set_paused, value=False)
        )
        self._publish(container.id, "unpause")

    def _choose_timeout_s(self, container: Container, requested: int | None) -> float | None:
        """Return the grace period before SIGKILL: requested, the container's, or the default.

        A negative value gives None, which means no limit.
        """
        choices = (requested, container.config.StopTimeout, self.timeout_s)
        timeout = next(choice for choice in choices if choice is not None)
        return None if timeout < 0 else float(timeout)

    def _publish(self, identifier: ContainerId, action: str, **extra: str) -> None:
        """Publish an event with the container's current record, unless it was removed."""
        self.publish(self.registry.find(identifier), action, **extra)


def is_stop_signal(container: Container, signum: int) -> bool:
    """Return whether the signal requests a stop: SIGKILL, SIGTERM or the container's own."""
    return signum in {signal.SIGKILL, signal.SIGTERM, choose_stop_signal(container)}


def choose_stop_signal(container: Container) -> int:
    """Return the container's stop signal; SIGTERM if it has none or an unknown one."""
    try:
        return parse_signal(container.config.StopSignal or "SIGTERM")
    except InvalidSignal:
        return int(signal.SIGTERM)


def _mark_reconnecting(sharer: Container) -> Container:
    return replace(sharer, share=replace(sharer.share or NetworkShare(), reconnecting=True))


async def _exits_within(exited: asyncio.Future[WaitOutcome], timeout_s: float | None) -> bool:
    """Wait for `exited`; return whether it came within the timeout."""
    done, _ = await asyncio.wait({exited}, timeout=timeout_s)
    return bool(done)

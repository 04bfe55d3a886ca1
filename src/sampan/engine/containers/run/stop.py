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
from sampan.engine.containers import record
from sampan.engine.containers.live import WaitOutcome
from sampan.engine.containers.record import Container, NetworkShare
from sampan.engine.containers.registry import PATIENCE_S, NoSuchContainer
from sampan.engine.containers.run.dependencies import (
    group_to_stop,
    is_reconnecting,
    map_dependencies,
    name_owner,
)
from sampan.engine.containers.run.restart_policy import Restarts
from sampan.engine.containers.run.start import ContainerStarter
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import Conflict, Internal, NotModified, Unavailable
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.systemd import notify
from sampan.runtime.signals import InvalidSignal, parse_signal

log = logging.getLogger(__name__)

KILL_TIMEOUT_S = 30.0  # a process that survives this long is stuck in the kernel


class CannotKill(Conflict):
    def __init__(self, text: str, reason: str) -> None:
        super().__init__(f"cannot kill container: {text}: {reason}")


class Stopper(ContainerVerb, kw_only=True):
    """Stops containers. `timeout_s` is the default grace period before SIGKILL."""

    restarts: Restarts
    starter: ContainerStarter
    timeout_s: int = 10

    async def stop(
        self, text: str, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Send the stop signal, and SIGKILL after the timeout (negative: never); wait for exit.

        Marks the container as manually stopped, and publishes `stop`. Raises NoSuchContainer,
        NotModified if it is not running, and Internal if it survives SIGKILL.
        """
        container = await self.wait_settled(text)
        if not container.state.running:
            raise NotModified(f"container {container.id} is already stopped")
        number = parse_signal(signal_name) if signal_name else choose_stop_signal(container)
        await self.registry.update(container.id, record.mark_stop_requested)
        await self._interrupt_sharers(container)
        await self._end(container.id, number, self._choose_timeout_s(container, timeout_s))
        self._publish(container.id, "stop")

    async def kill(self, text: str, signal_name: str = "") -> None:
        """Send a signal, by default SIGKILL. Only SIGKILL waits for the exit.

        SIGKILL, SIGTERM and the stop signal mark the container as manually stopped. Raises
        NoSuchContainer, CannotKill if it is not running, and InvalidSignal.
        """
        number = parse_signal(signal_name) if signal_name else int(signal.SIGKILL)
        container = await self.wait_settled(text)
        if not container.state.running:
            raise CannotKill(text, f"container {container.id} is not running")
        if is_ending(container, number):
            await self.registry.update(container.id, record.mark_stop_requested)
            await self._interrupt_sharers(container)
        if number == signal.SIGKILL:
            await self.end_by_force(container.id)
            return
        if container.state.restarting:
            await self._call_off(container.id)
        if is_ending(container, number):
            await self.live.announce_stop(container.id)
        await self._send(container, number)  # its next run may already have started

    async def restart(
        self, text: str, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Stop the container if it is running, start it, and publish `restart`.

        AutoRemove and the restart policy do not act in between. Raises the errors of a stop or a
        start.
        """
        container = await self.wait_settled(text)
        await self.interrupt(container, timeout_s, signal_name)
        with suppress(NotModified):  # another client has started it
            await self.starter.start(container.id)
        self._publish(container.id, "restart")

    async def interrupt(
        self, container: Container, timeout_s: int | None = None, signal_name: str | None = None
    ) -> None:
        """Stop a container that will be started again, and publish `stop` if it was running.

        AutoRemove and the restart policy do not act, and the container is not marked as manually
        stopped.
        """
        number = parse_signal(signal_name) if signal_name else choose_stop_signal(container)
        self.restarts.hold(container.id, starts_again=True)
        try:
            if container.state.running:
                await self._interrupt_sharers(container)
                await self._end(container.id, number, self._choose_timeout_s(container, timeout_s))
                self._publish(container.id, "stop")
        finally:
            self.restarts.let_go(container.id)

    async def end_by_force(self, identifier: ContainerId) -> None:
        """Send SIGKILL and wait until the exit is handled; cancel a pending restart.

        Does nothing for a stopped container. Does not mark the container as manually stopped.
        """
        await self._end(identifier, int(signal.SIGKILL), None)

    async def stop_all(self, endless_s: float) -> None:
        """Stop all containers for shutdown, each after the containers that depend on it.

        `fallback_timeout_s` replaces an unlimited stop timeout. Extends systemd's timeout to cover
        the stops, and logs failures. Restart policies apply again when the next daemon starts.
        """
        running = [container for container in self.registry.list_all() if container.state.running]
        for container in running:
            self.restarts.hold(container.id)
        uses = map_dependencies(running, self.registry.find)
        ends: dict[ContainerId, asyncio.Task[None]] = {}

        async def end_after(
            users: list[asyncio.Task[None]], container: Container, limit_s: float
        ) -> None:
            if users:
                await asyncio.wait(users)
            with caused_by(SHUTDOWN):
                await self._end(container.id, choose_stop_signal(container), limit_s)

        longest_s = 0.0
        for group in group_to_stop(running, self.registry.find):
            limits = [self._choose_timeout_s(container, None) for container in group]
            limits_s = [endless_s if limit is None else limit for limit in limits]
            longest_s += max(limits_s) + KILL_TIMEOUT_S
            earlier = dict(ends)
            for member, limit_s in zip(group, limits_s, strict=True):
                users = [end for user, end in earlier.items() if member.id in uses[user]]
                ends[member.id] = asyncio.create_task(end_after(users, member, limit_s))
        if ends:
            notify(f"EXTEND_TIMEOUT_USEC={int(longest_s * 1_000_000)}")
        for result in await asyncio.gather(*ends.values(), return_exceptions=True):
            if isinstance(result, Exception):
                log.error("container not stopped", exc_info=result)

    async def wait_settled(self, text: str) -> Container:
        """Return a container's record once no start or restart of it is underway.

        Raises NoSuchContainer and StillStarting.
        """
        container = self.registry.get(text)
        if not container.state.running and self.restarts.is_held(container.id):
            await self.live.starts.until(
                lambda: not self.restarts.is_held(container.id), PATIENCE_S
            )
        return await self.live.starts.wait_settled(self.registry, container.id)

    # --- internals --------------------------------------------------------------------------------

    async def _end(self, identifier: ContainerId, number: int, timeout_s: float | None) -> None:
        """Send `signum`, then SIGKILL after `timeout_s`, and wait for the exit.

        Cancels a pending restart, and thaws a paused container. Raises Internal if the process
        survives SIGKILL.
        """
        container = self.registry.find(identifier)
        if container is not None and container.state.restarting:
            await self._call_off(identifier)
        container = self.registry.find(identifier)
        if container is None or not container.state.pid:
            return
        ended = self.live.wait_for_exit(identifier)
        try:
            await self.claims.admit_stop(
                container, ended, is_kill=timeout_s is None and number == signal.SIGKILL
            )
            await self.live.announce_stop(identifier)
            await self._send(container, number)
            if container.state.paused:
                await self._thaw(container)
            if number != signal.SIGKILL and not await _ends_within(ended, timeout_s):
                log.info(fields("container.stop_timed_out", id=identifier, timeout_s=timeout_s))
                if timeout_s:
                    await self._note_timeout(container, number, timeout_s)
                await self._send(container, int(signal.SIGKILL))
            if not await _ends_within(ended, KILL_TIMEOUT_S):
                raise Internal(
                    f"cannot stop container: {identifier}: "
                    "tried to kill container, but did not receive an exit event"
                )
        finally:
            ended.cancel()

    async def _note_timeout(self, container: Container, number: int, timeout_s: float) -> None:
        """Diagnose the stop timeout and report it to the recorder."""
        symptom = Symptom(SymptomKind.STOP_TIMED_OUT, stop_signal=number)
        diagnosis = await self.live.diagnose(container, symptom)
        self.events.note_failure(container, "stop_timed_out", diagnosis, seconds=f"{timeout_s:g}")

    def is_outgoing(self, container: Container) -> bool:
        """Return whether an update, its revert or a reconnection is going to stop the container."""
        if container.succession or is_reconnecting(container):
            return True
        roles = {half.part.role for half in self.registry.list_counterparts(container.id)}
        is_stop_unfinished = record.UNDONE in roles and container.state.manually_stopped
        return record.AFTER in roles or is_stop_unfinished

    async def _interrupt_sharers(self, owner: Container) -> None:
        """Stop the containers that share the PID namespace of an owner that is being replaced.

        Otherwise the kernel would kill them. The reconnector starts them again after the update.
        """
        if not self.is_outgoing(owner):
            return
        for sharer in self.registry.list():
            is_inside = sharer.host.PidMode == f"container:{owner.id}"
            is_follower = name_owner(sharer.host) == owner.id and not sharer.auto_remove
            if is_inside and is_follower and sharer.state.pid:
                with suppress(NoSuchContainer):  # the owner must stop regardless
                    await self.interrupt(await self.registry.update(sharer.id, _mark_reconnecting))

    async def _call_off(self, identifier: ContainerId) -> None:
        """Cancel the pending restart of a container that is between two runs."""
        self.restarts.call_off(identifier)
        await self.live.starts.settle(identifier)
        async with self.registry.lock(identifier):
            container = self.registry.get(identifier)
            if container.state.restarting:
                await self.registry.update(identifier, record.cancel_restart)

    async def _send(self, container: Container, number: int) -> None:
        """Send a signal and publish `kill`; ignore a process that has just exited."""
        try:
            await self.live.task(container.id).kill(number)
        except (Conflict, Unavailable):
            return
        self._publish(container.id, "kill", signal=str(number))

    async def _thaw(self, container: Container) -> None:
        """Unpause the container, since a frozen process gets no signals."""
        try:
            await self.live.task(container.id).resume()
        except (Conflict, Unavailable):
            return
        await self.registry.update_unsaved(container.id, partial(record.set_paused, value=False))
        self._publish(container.id, "unpause")

    def _choose_timeout_s(self, container: Container, asked: int | None) -> float | None:
        """Return the grace period before SIGKILL; None means no limit."""
        choices = (asked, container.config.StopTimeout, self.timeout_s)
        timeout = next(choice for choice in choices if choice is not None)
        return None if timeout < 0 else float(timeout)

    def _publish(self, identifier: ContainerId, action: str, **extra: str) -> None:
        self.publish(self.registry.find(identifier), action, **extra)


def is_ending(container: Container, number: int) -> bool:
    """Return whether a user who sends this signal wants the container to stay stopped."""
    return number in {signal.SIGKILL, signal.SIGTERM, choose_stop_signal(container)}


def choose_stop_signal(container: Container) -> int:
    """Return the container's stop signal; SIGTERM if its image names an unknown one."""
    try:
        return parse_signal(container.config.StopSignal or "SIGTERM")
    except InvalidSignal:
        return int(signal.SIGTERM)


def _mark_reconnecting(sharer: Container) -> Container:
    return replace(sharer, share=replace(sharer.share or NetworkShare(), reconnecting=True))


async def _ends_within(ended: asyncio.Future[WaitOutcome], timeout_s: float | None) -> bool:
    """Wait for `ended`; return whether it came within the timeout."""
    done, _ = await asyncio.wait({ended}, timeout=timeout_s)
    return bool(done)

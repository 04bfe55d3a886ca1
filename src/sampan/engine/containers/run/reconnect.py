"""Reconnect containers that share another container's network, PID or IPC namespace.

Each run of the owner has a new namespace, and a process cannot be moved into it. The sharing
container (sharer) is therefore restarted once the owner runs and its health check has a result. If
the owner was removed, a container with the same name or Compose service becomes the owner.

The owner's names and the decision to restart are committed to the sharer's record before anything
stops, so the next daemon can finish after a crash. A user's stop always takes precedence.
"""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.engine.causes import caused_by
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_STARTING, Container, NetworkShare
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.dependencies import (
    depends_on,
    get_namespace_owner,
    replace_namespace_owner,
)
from sampan.engine.containers.run.stop import Stopper
from sampan.errors import NotModified, SampanError
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.wire.containers import parse_container_mode

log = logging.getLogger(__name__)

OWNER_SETTLE_NS = NANOS  # time for a client to restart the sharers itself
OWNER_HEALTH_TIMEOUT_NS = 60 * NANOS  # the owner's health may depend on its sharers
POLL_INTERVAL_S = 0.2
MAX_OWNER_NAMES = 8


class Reconnector(ContainerOperation, kw_only=True):
    stopper: Stopper
    _pending: set[ContainerId] = field(default_factory=set)
    _active: set[ContainerId] = field(default_factory=set)

    def wake(self) -> None:
        """Check all sharers in the background, each in its own task.

        A sharer whose task is still running is checked again by that task.
        """
        for container in self.registry.list_all():
            if get_namespace_owner(container.host):
                self._pending.add(container.id)
                if container.id not in self._active:
                    self._active.add(container.id)
                    self.background.spawn(
                        self._reconcile_loop(container.id), what=f"reconnect {container.id}"
                    )

    async def _reconcile_loop(self, identifier: ContainerId) -> None:
        """Reconcile one sharer until no check is pending, then mark its task as finished.

        A SampanError is logged, and a removed sharer is ignored.
        """
        try:
            while identifier in self._pending:
                self._pending.discard(identifier)
                try:
                    with caused_by("the restart of its namespace's owner"):
                        await self._reconcile(self.registry.get(identifier))
                except NoSuchContainer:
                    continue
                except SampanError as error:
                    log.warning(fields("reconnect.failed", id=identifier, why=error.message))
        finally:
            self._active.discard(identifier)

    async def _reconcile(self, sharer: Container) -> None:
        """Save the sharer's current owner; if a restart is due, restart it or check again later.

        It waits while the sharer is starting or suspended, or the owner is being replaced or not
        ready. Nothing happens to a sharer that is being removed or has no owner; a paused one isn't
        restarted.
        """
        owner = self._find_owner(sharer)
        if owner is None or sharer.state.removing:
            return
        sharer = await self.registry.update(sharer.id, partial(self._with_owner, owner=owner))
        if not (sharer.share and sharer.share.reconnecting and owner.state.pid):
            return
        is_busy = sharer.id in self.live.starts or self.stopper.restarts.is_suspended(sharer.id)
        if is_busy or self.stopper.is_being_replaced(owner) or not _is_ready(owner):
            await asyncio.sleep(POLL_INTERVAL_S)
            self._pending.add(sharer.id)
        elif not sharer.state.paused:
            await self._restart(sharer, owner)

    def _find_owner(self, sharer: Container) -> Container | None:
        """Return the owner of the sharer's namespace, the replacement of a removed owner, or None.

        A replacement has one of the saved owner names, is not being removed, and does not depend on
        the sharer.
        """
        owner = self.registry.find(get_namespace_owner(sharer.host))
        if owner is not None or sharer.share is None:
            return owner
        candidates = (
            container
            for name in sharer.share.owner_names
            for container in self.registry.list_all()
            if name in list_names(container)
            and container.id != sharer.id
            and not container.state.removing
        )
        return next(
            (
                container
                for container in candidates
                if not depends_on(container, sharer.id, self.registry.find)
            ),
            None,
        )

    def _with_owner(self, sharer: Container, owner: Container) -> Container:
        """Return the sharer's record with the owner's id and names, and the decision to restart.

        A running sharer needs a restart if a restarted or replaced owner has another namespace. A
        sharer that a user stopped, or a foreground `run --rm`, never does.
        """
        share = sharer.share or NetworkShare()
        host = sharer.host
        state = sharer.state
        is_replacement = self.registry.find(get_namespace_owner(host)) is None
        if is_replacement:
            host = replace_namespace_owner(host, owner.id)
        names = dict.fromkeys([*list_names(owner), *(() if is_replacement else share.owner_names)])
        needs_restart = share.reconnecting
        if state.manually_stopped or (sharer.auto_remove and sharer.config.AttachStdout):
            needs_restart = False  # a restart would take a foreground `run --rm` from its client
        elif state.pid and (
            needs_restart or is_replacement or owner.state.started_ns > state.started_ns
        ):
            is_still_pending = needs_restart and self.stopper.is_being_replaced(owner)
            needs_restart = is_still_pending or not _have_same_namespace(sharer, owner)
        return replace(
            sharer, host=host, share=NetworkShare(tuple(names)[:MAX_OWNER_NAMES], needs_restart)
        )

    async def _restart(self, sharer: Container, owner: Container) -> None:
        """Stop and start the sharer, clear its `reconnecting` flag, and publish `restart`.

        If a user stopped it or the owner exited meanwhile, skip the start and check again. A failed
        start also clears the flag, and raises.
        """
        log.info(fields("container.reconnecting", id=sharer.id, owner=owner.id))
        await self.stopper.stop_for_restart(sharer)
        current_owner = self.registry.find(owner.id)
        if self.registry.get(sharer.id).state.manually_stopped or not (
            current_owner and current_owner.state.pid
        ):
            self._pending.add(sharer.id)
            return
        try:
            with suppress(NotModified):
                await self.stopper.starter.start(sharer.id)
        except SampanError:
            await self.registry.update(sharer.id, _clear_reconnecting)
            raise
        self.publish(await self.registry.update(sharer.id, _clear_reconnecting), "restart")


def list_names(container: Container) -> Sequence[str]:
    """Return the container's name and, if it has one, its Compose service as `project/service`."""
    return [container.name, container.service] if container.project else [container.name]


def _clear_reconnecting(sharer: Container) -> Container:
    return replace(sharer, share=sharer.share and replace(sharer.share, reconnecting=False))


def _is_ready(owner: Container) -> bool:
    """Return whether the owner has run long enough for its sharers to be restarted.

    That is `OWNER_SETTLE_NS`, or `OWNER_HEALTH_TIMEOUT_NS` while its health is `starting`.
    """
    health = owner.state.health
    wait_ns = (
        OWNER_HEALTH_TIMEOUT_NS if health and health.status == HEALTH_STARTING else OWNER_SETTLE_NS
    )
    return not 0 <= gotime.now_ns() - owner.state.started_ns < wait_ns


def _have_same_namespace(sharer: Container, owner: Container) -> bool:
    """Return whether both processes share the first of net, PID and IPC in `container:` mode.

    Return False if either process has exited.
    """
    modes = {"net": sharer.host.NetworkMode, "pid": sharer.host.PidMode, "ipc": sharer.host.IpcMode}
    kind = next(kind for kind, mode in modes.items() if parse_container_mode(mode))
    try:
        first, second = (
            Path(f"/proc/{container.state.pid}/ns/{kind}") for container in (sharer, owner)
        )
        return first.readlink() == second.readlink()
    except OSError:  # a process has exited
        return False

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
from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import HEALTH_STARTING, Container, NetworkShare
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.dependencies import change_owner, name_owner, needs
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import NotModified, SampanError
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.lib.log import fields
from sampan.lib.units import NANOS

log = logging.getLogger(__name__)

SETTLE_NS = NANOS  # time for a client to restart the sharers itself
VERDICT_NS = 60 * NANOS  # the owner's health may depend on its sharers
LOOK_AGAIN_S = 0.2
NAMES_KEPT = 8


class Reconnector(ContainerVerb, kw_only=True):
    stopper: Stopper
    _due: set[ContainerId] = field(default_factory=set)
    _active: set[ContainerId] = field(default_factory=set)

    def wake(self) -> None:
        """Check all sharers in the background, each in its own task."""
        for container in self.registry.list_all():
            if name_owner(container.host):
                self._due.add(container.id)
                if container.id not in self._active:
                    self._active.add(container.id)
                    self.background.spawn(
                        self._attend(container.id), what=f"reconnect {container.id}"
                    )

    async def _attend(self, identifier: ContainerId) -> None:
        """Reconcile one sharer until no check is pending, logging failures."""
        try:
            while identifier in self._due:
                self._due.discard(identifier)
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
        """Save the sharer's current owner; if a restart is due, restart it or check again later."""
        owner = self._find_owner(sharer)
        if owner is None or sharer.state.removing:
            return
        sharer = await self.registry.update(sharer.id, partial(self._note_owner, owner=owner))
        if not (sharer.share and sharer.share.reconnecting and owner.state.pid):
            return
        is_busy = sharer.id in self.live.starts or self.stopper.restarts.is_held(sharer.id)
        if is_busy or self.stopper.is_outgoing(owner) or not _is_ready(owner):
            await asyncio.sleep(LOOK_AGAIN_S)
            self._due.add(sharer.id)
        elif not sharer.state.paused:
            await self._restart(sharer, owner)

    def _find_owner(self, sharer: Container) -> Container | None:
        """Return the owner of the sharer's namespace, or the replacement of a removed owner."""
        owner = self.registry.find(name_owner(sharer.host))
        if owner is not None or sharer.share is None:
            return owner
        heirs = (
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
                for container in heirs
                if not needs(container, sharer.id, self.registry.find)
            ),
            None,
        )

    def _note_owner(self, sharer: Container, owner: Container) -> Container:
        """Return the sharer's record with the owner's id and names, and the decision to restart."""
        share = sharer.share or NetworkShare()
        host = sharer.host
        state = sharer.state
        is_heir = self.registry.find(name_owner(host)) is None
        if is_heir:
            host = change_owner(host, owner.id)
        names = dict.fromkeys([*list_names(owner), *(() if is_heir else share.owner_names)])
        is_due = share.reconnecting
        if state.manually_stopped or (sharer.auto_remove and sharer.config.AttachStdout):
            is_due = False  # a restart would take a foreground `run --rm` from its client
        elif state.pid and (is_due or is_heir or owner.state.started_ns > state.started_ns):
            is_kept = is_due and self.stopper.is_outgoing(owner)
            is_due = is_kept or not _have_same_namespace(sharer, owner)
        return replace(sharer, host=host, share=NetworkShare(tuple(names)[:NAMES_KEPT], is_due))

    async def _restart(self, sharer: Container, owner: Container) -> None:
        """Stop and start the sharer. Skip the start if a user stopped it or the owner exited."""
        log.info(fields("container.reconnecting", id=sharer.id, owner=owner.id))
        await self.stopper.interrupt(sharer)
        present = self.registry.find(owner.id)
        if self.registry.get(sharer.id).state.manually_stopped or not (
            present and present.state.pid
        ):
            self._due.add(sharer.id)
            return
        try:
            with suppress(NotModified):
                await self.stopper.starter.start(sharer.id)
        except SampanError:
            await self.registry.update(sharer.id, _end_reconnecting)
            raise
        self.publish(await self.registry.update(sharer.id, _end_reconnecting), "restart")


def list_names(container: Container) -> Sequence[str]:
    """Return the container's name and, if it has one, its Compose service as `project/service`."""
    return [container.name, container.service] if container.project else [container.name]


def _end_reconnecting(sharer: Container) -> Container:
    return replace(sharer, share=sharer.share and replace(sharer.share, reconnecting=False))


def _is_ready(owner: Container) -> bool:
    """Return whether the owner has run long enough for its sharers to be restarted.

    That is `OWNER_SETTLE_NS`, or `OWNER_HEALTH_TIMEOUT_NS` while its health is `starting`.
    """
    health = owner.state.health
    wait_ns = VERDICT_NS if health and health.status == HEALTH_STARTING else SETTLE_NS
    return not 0 <= gotime.now_ns() - owner.state.started_ns < wait_ns


def _have_same_namespace(sharer: Container, owner: Container) -> bool:
    modes = {"net": sharer.host.NetworkMode, "pid": sharer.host.PidMode, "ipc": sharer.host.IpcMode}
    kind = next(kind for kind, mode in modes.items() if parse_container_mode(mode))
    try:
        first, second = (
            Path(f"/proc/{container.state.pid}/ns/{kind}") for container in (sharer, owner)
        )
        return first.readlink() == second.readlink()
    except OSError:  # a process has exited
        return False

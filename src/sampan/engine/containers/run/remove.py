"""Remove a container or a link, and prune stopped containers.

Removing a running container requires force, which kills it first. `deletion.py` deletes the record
and the files.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers import record
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.deletion import Eraser
from sampan.engine.containers.run.dependencies import is_reconnecting
from sampan.engine.containers.run.run_resources import together
from sampan.engine.containers.run.stop import Stopper
from sampan.engine.containers.verb import ContainerVerb
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.wire.filters import Filters, InvalidFilter

ATTEMPTS = 5  # for a forced removal that races with repeated starts
PRUNED_AT_ONCE = 8  # their commits share disk syncs
PRUNE_FILTERS = ("label", "label!", "until")


class CannotRemove(Conflict):
    def __init__(self, container: Container) -> None:
        state = container.state.status
        advice = "stop the container before removing or force remove"
        reason = (
            f"container is {state} and must be unpaused first"
            if state == "paused"
            else f"container is {state}: {advice}"
        )
        super().__init__(f'cannot remove container "/{container.name}": {reason}')


class RemovalInProgress(Conflict):
    def __init__(self, text: str) -> None:
        super().__init__(f"removal of container {text} is already in progress")


class Remover(ContainerVerb, kw_only=True):
    stopper: Stopper
    eraser: Eraser
    sparing_rules: list[Callable[[Container], bool]] = field(default_factory=list)
    _pruning: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def remove(
        self, text: str, *, force: bool = False, volumes: bool = False, link: bool = False
    ) -> None:
        """Remove a container, killing it first with `force`; with `link`, only that link.

        Raises NoSuchContainer, CannotRemove (running) and RemovalInProgress.

        Also removes its hidden counterpart in an update and, with `volumes`, its anonymous volumes.
        """
        if link:
            await self._remove_link(text)
            return
        container = await self.stopper.wait_settled(text)
        if container.state.removing:
            raise RemovalInProgress(text)
        for _ in range(ATTEMPTS if force else 1):
            if container.state.running:
                if not force:
                    break
                await self._kill(container)
            async with self.registry.lock(container.id):
                present = self.registry.find(container.id)
                if present is None:  # AutoRemove has already removed it
                    return
                if not present.state.running:
                    await pass_point(StoppingPoint.REMOVING)
                    await self.eraser.erase(present, volumes=volumes)
            if not present.state.running:
                await self._remove_hidden(present.id, volumes=volumes)
                return
            container = present  # it was started again
        raise CannotRemove(container)

    async def _remove_hidden(self, identifier: ContainerId, *, volumes: bool) -> None:
        """Remove a container's counterpart in an unfinished update, which no list shows."""
        for hidden in self.registry.list_counterparts(identifier):
            with suppress(NotFound, RemovalInProgress):  # the update is removing it too
                await self.remove(hidden.id, force=True, volumes=volumes)

    async def _kill(self, container: Container) -> None:
        """Cancel a pending restart, record a stop request, kill the container and wait."""
        self.stopper.restarts.call_off(container.id)
        with self.registry.leaving(container.id):
            try:
                await self.registry.update(container.id, record.mark_stop_requested)
            except NoSuchContainer:
                return
            await self.stopper.end_by_force(container.id)

    async def _remove_link(self, text: str) -> None:
        """Remove the link at `link_path`, /parent/alias. Raises Conflict or NotFound."""
        parent_name, slash, alias = text.strip("/").partition("/")
        if not slash:
            raise Conflict("Conflict, cannot remove the default link name of the container")
        parent = self.registry.get(parent_name)
        kept = tuple(link for link in parent.links if link.alias != alias)
        if len(kept) == len(parent.links):
            raise NotFound(f"Cannot get parent /{parent_name} for link {text}")
        await self.registry.update(parent.id, partial(replace, links=kept))

    def list_prunable(self, filters: Filters) -> list[Container]:
        """Return the matching stopped containers that no update or exclusion rule protects."""
        filters.check_keys(PRUNE_FILTERS)
        before_ns = _parse_until_ns(filters)
        updated = {half.part.other for half in self.registry.list_halves()}
        return [
            container
            for container in self.registry.list()
            if container.id not in updated
            and _is_prunable(container, filters, before_ns)
            and not any(is_spared(container) for is_spared in self.sparing_rules)
        ]

    async def prune(self, filters: Filters) -> tuple[Sequence[str], int]:
        """Remove the matching stopped containers; return their ids and the bytes freed.

        Publishes `prune`. Raises Conflict if another prune is running.
        """
        chosen = [container.id for container in self.list_prunable(filters)]
        if self._pruning.locked():
            raise Conflict("a prune operation is already running")
        async with self._pruning:
            room = asyncio.Semaphore(PRUNED_AT_ONCE)
            sizes = await together(*(self._prune(identifier, room) for identifier in chosen))
        removed = [
            identifier for identifier, size in zip(chosen, sizes, strict=True) if size is not None
        ]
        reclaimed = sum(filter(None, sizes))
        self.events.publish("container", "prune", "", {"reclaimed": str(reclaimed)})
        return removed, reclaimed

    async def _prune(self, identifier: ContainerId, room: asyncio.Semaphore) -> int | None:
        """Remove one container and return its size; None if it was started or removed meanwhile."""
        async with room:
            if identifier in self.live.starts:  # its start may hang, on a dead file server
                return None
            try:
                size = await self.workers.run(self.eraser.rootfs.size_bytes, identifier)
                await self.remove(identifier)
            except (Conflict, NotFound):
                return None
            return size


def _is_prunable(container: Container, filters: Filters, before_ns: int | None) -> bool:
    return (
        not container.state.running
        and not container.state.removing
        and not is_reconnecting(container)
        and (before_ns is None or container.created_ns < before_ns)
        and filters.match_labels(container.labels)
        and filters.match_no_labels(container.labels)
    )


def _parse_until_ns(filters: Filters) -> int | None:
    values = filters.get("until")
    if not values:
        return None
    if len(values) > 1:
        raise InvalidArgument("more than one until filter specified")
    try:
        return gotime.parse_moment_ns(values[0])
    except ValueError as error:
        raise InvalidFilter("until", values[0]) from error

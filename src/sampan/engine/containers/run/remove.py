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

from sampan.engine.containers import transitions
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.deletion import ContainerDeleter
from sampan.engine.containers.run.dependencies import is_reconnecting
from sampan.engine.containers.run.run_resources import gather_all
from sampan.engine.containers.run.stop import Stopper
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId
from sampan.wire.filters import Filters, InvalidFilter

MAX_FORCE_ATTEMPTS = 5  # for a forced removal that races with repeated starts
MAX_CONCURRENT_PRUNES = 8  # their commits share disk syncs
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
    def __init__(self, name_or_id: str) -> None:
        super().__init__(f"removal of container {name_or_id} is already in progress")


class Remover(ContainerOperation, kw_only=True):
    stopper: Stopper
    deleter: ContainerDeleter
    prune_exclusions: list[Callable[[Container], bool]] = field(default_factory=list)
    _prune_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def remove(
        self, name_or_id: str, *, force: bool = False, volumes: bool = False, link: bool = False
    ) -> None:
        """Remove a container, killing it first with `force`; with `link`, only that link.

        Waits for a start in progress. Also removes the container's hidden counterpart in an update
        and, with `volumes`, its anonymous volumes. Raises NoSuchContainer, RemovalInProgress and
        CannotRemove (running, or with `force` still running after `MAX_FORCE_ATTEMPTS` kills).
        """
        if link:
            await self._remove_link(name_or_id)
            return
        container = await self.stopper.get_after_start(name_or_id)
        if container.state.removing:
            raise RemovalInProgress(name_or_id)
        for _ in range(MAX_FORCE_ATTEMPTS if force else 1):
            if container.state.running:
                if not force:
                    break
                await self._kill(container)
            async with self.registry.lock(container.id):
                current = self.registry.find(container.id)
                if current is None:  # AutoRemove has already removed it
                    return
                if not current.state.running:
                    await pass_point(StoppingPoint.REMOVING)
                    await self.deleter.delete(current, volumes=volumes)
            if not current.state.running:
                await self._remove_hidden(current.id, volumes=volumes)
                return
            container = current  # it was started again
        raise CannotRemove(container)

    async def _remove_hidden(self, identifier: ContainerId, *, volumes: bool) -> None:
        """Force-remove a container's hidden counterparts, unless they are already being removed."""
        for hidden in self.registry.list_counterparts(identifier):
            with suppress(NotFound, RemovalInProgress):  # the update is removing it too
                await self.remove(hidden.id, force=True, volumes=volumes)

    async def _kill(self, container: Container) -> None:
        """Cancel a pending restart, record a stop request, kill the container and wait.

        A container that is already removed is not an error.
        """
        self.stopper.restarts.cancel(container.id)
        with self.registry.skip_fsync(container.id):
            try:
                await self.registry.update(container.id, transitions.mark_stop_requested)
            except NoSuchContainer:
                return
            await self.stopper.force_kill(container.id)

    async def _remove_link(self, link_path: str) -> None:
        """Remove the link at `link_path`, /parent/alias, from the parent's record.

        Raises Conflict if the path has no alias, and NotFound if the parent or the link is missing.
        """
        parent_name, slash, alias = link_path.strip("/").partition("/")
        if not slash:
            raise Conflict("Conflict, cannot remove the default link name of the container")
        parent = self.registry.get(parent_name)
        remaining = tuple(link for link in parent.links if link.alias != alias)
        if len(remaining) == len(parent.links):
            raise NotFound(f"Cannot get parent /{parent_name} for link {link_path}")
        await self.registry.update(parent.id, partial(replace, links=remaining))

    def list_prunable(self, filters: Filters) -> list[Container]:
        """Return the matching stopped containers that no update or exclusion rule protects.

        The filters are `label`, `label!` and `until`. Raises InvalidArgument for an invalid filter.
        """
        filters.check_keys(PRUNE_FILTERS)
        before_ns = _parse_until_ns(filters)
        updating = {hidden.replacement_state.other for hidden in self.registry.list_hidden()}
        return [
            container
            for container in self.registry.list()
            if container.id not in updating
            and _is_prunable(container, filters, before_ns)
            and not any(is_excluded(container) for is_excluded in self.prune_exclusions)
        ]

    async def prune(self, filters: Filters) -> tuple[Sequence[str], int]:
        """Remove the matching stopped containers; return their ids and the bytes freed.

        Publishes `prune`. Raises Conflict if another prune is running.
        """
        candidates = [container.id for container in self.list_prunable(filters)]
        if self._prune_lock.locked():
            raise Conflict("a prune operation is already running")
        async with self._prune_lock:
            slots = asyncio.Semaphore(MAX_CONCURRENT_PRUNES)
            sizes = await gather_all(*(self._prune(identifier, slots) for identifier in candidates))
        removed = [
            identifier
            for identifier, size in zip(candidates, sizes, strict=True)
            if size is not None
        ]
        reclaimed = sum(filter(None, sizes))
        self.events.publish("container", "prune", "", {"reclaimed": str(reclaimed)})
        return removed, reclaimed

    async def _prune(self, identifier: ContainerId, slots: asyncio.Semaphore) -> int | None:
        """Remove one container, and return the size of its writable layer.

        Return None if it is starting, or was started or removed meanwhile.
        """
        async with slots:
            if identifier in self.live.starts:  # its start may hang, on a dead file server
                return None
            try:
                size = await self.workers.run(self.deleter.rootfs.measure_size_bytes, identifier)
                await self.remove(identifier)
            except (Conflict, NotFound):
                return None
            return size


def _is_prunable(container: Container, filters: Filters, before_ns: int | None) -> bool:
    """Return whether the container is stopped, created before `before_ns` and matches the labels.

    A container that is being removed or reconnected to its namespace's owner is not prunable.
    """
    return (
        not container.state.running
        and not container.state.removing
        and not is_reconnecting(container)
        and (before_ns is None or container.created_ns < before_ns)
        and filters.match_labels(container.labels)
        and filters.match_negated_labels(container.labels)
    )


def _parse_until_ns(filters: Filters) -> int | None:
    """Return the time of the `until` filter, or None if there is none.

    Raises InvalidArgument for an invalid value, or more than one.
    """
    values = filters.get("until")
    if not values:
        return None
    if len(values) > 1:
        raise InvalidArgument("more than one until filter specified")
    try:
        return gotime.parse_since_until_ns(values[0])
    except ValueError as error:
        raise InvalidFilter("until", values[0]) from error

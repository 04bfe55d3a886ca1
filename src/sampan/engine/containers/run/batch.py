"""Create and start several containers in one request, as for a Compose project.

    plan all -> create in batches -> start each after its dependencies have started

All containers are planned first, so a validation error rejects the whole request. Creation and
starts then overlap. Containers created in one batch share their disk syncs. If a batch fails, its
containers are created one by one to attribute the error.

A failure leaves the same state as a client that creates all containers and then starts them:
nothing more is started, and after a failed start the remaining containers are still created.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

from msgspec import Struct
from msgspec.structs import replace

from sampan.engine.containers.create.create import (
    CreatedContainer,
    Creator,
    ImageLookupCache,
    PlannedContainer,
)
from sampan.engine.containers.registry import ContainerNameTaken, ContainerRegistry
from sampan.engine.containers.run.start import ContainerStarter
from sampan.errors import InvalidArgument, NotModified
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.ids import ContainerId
from sampan.lib.structs import BaseComponent
from sampan.wire.containers import CreateRequest

MAX_BATCH_SIZE = 16  # maximum batch size; the first batches are smaller, so starts begin early
MAX_CONCURRENT_STARTS = 64  # network setup serializes them anyway


class RequestedContainer(Struct, frozen=True):
    """One container of a request; `after` names the others that must be started before it."""

    name: str
    request: CreateRequest
    platform: str = ""
    after: frozenset[str] = frozenset()
    warnings: Sequence[str] = ()


class BatchEvent(Struct, frozen=True):
    """An event of the container `name`: it was `created`, had a `failure`, or else started."""

    name: str
    created: CreatedContainer | None = None
    failure: Exception | None = None


class BatchStarter(BaseComponent, kw_only=True):
    registry: ContainerRegistry
    creator: Creator
    starter: ContainerStarter

    async def create_and_start(
        self, requested: Sequence[RequestedContainer]
    ) -> AsyncIterator[Sequence[BatchEvent]]:
        """Create and start the containers, yielding events as they happen.

        Raises InvalidArgument (repeated name, wrong order), ContainerNameTaken and planning errors;
        later failures are yielded as events. If the iterator is closed, steps in progress are
        finished or undone.
        """
        _check_order(requested)
        images: ImageLookupCache = {}
        planned = [await self._plan(member, images) for member in requested]
        run = _BatchRun(self, requested)
        task = asyncio.ensure_future(run.create_and_start(planned))
        queue = run.events
        task.add_done_callback(lambda _: queue.put_nowait(None))
        try:
            is_done = False
            while not is_done:
                batch = [await queue.get()]
                while not queue.empty():
                    batch.append(queue.get_nowait())
                is_done = None in batch
                if events := [event for event in batch if event is not None]:
                    yield events
            await task
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def _plan(
        self, requested: RequestedContainer, images: ImageLookupCache
    ) -> PlannedContainer:
        """Plan one container. Raises ContainerNameTaken and the errors of `Creator.plan`."""
        holder = self.registry.find(requested.name)
        if holder is not None and holder.name == requested.name:
            raise ContainerNameTaken(requested.name, holder.id)
        return await self.creator.plan(
            requested.request,
            name=requested.name,
            platform=requested.platform or None,
            images=images,
        )


class _BatchRun:
    """The state of one request.

    `_started` has an event for each name, set when that container has started or never will.
    """

    def __init__(
        self, batch_starter: BatchStarter, requested: Sequence[RequestedContainer]
    ) -> None:
        self._creator = batch_starter.creator
        self._starter = batch_starter.starter
        self._requested = requested
        self.events: asyncio.Queue[BatchEvent | None] = asyncio.Queue()
        self._start_slots = asyncio.Semaphore(MAX_CONCURRENT_STARTS)
        self._started = {member.name: asyncio.Event() for member in requested}
        self._may_create = self._may_start = True  # until something has failed

    async def create_and_start(self, planned: Sequence[PlannedContainer]) -> None:
        """Create the containers in growing batches, and start each as soon as it may.

        Returns when all starts have finished. After a failed creation, no further batch is created.
        Failures are queued in `events`, not raised.
        """
        offset = 0
        async with TaskGroup() as starts:
            while offset < len(planned) and self._may_create:
                end = offset + min(max(offset, 2), MAX_BATCH_SIZE)
                await self._create_batch(self._requested[offset:end], planned[offset:end], starts)
                offset = end

    async def _create_batch(
        self,
        requested: Sequence[RequestedContainer],
        planned: Sequence[PlannedContainer],
        starts: TaskGroup,
    ) -> None:
        """Create a batch of containers, queue their `created` events, and schedule their starts.

        If the batch fails, its containers are created singly. The first that fails is reported as
        an event, and stops all further creations and starts.
        """
        try:
            created = await self._creator.create_all(planned)
        except Exception as error:  # noqa: BLE001 - told to the client
            if len(planned) > 1:  # find out which container failed
                for member, plan in zip(requested, planned, strict=True):
                    if self._may_create:
                        await self._create_batch([member], [plan], starts)
                return
            self._may_create = False
            self._fail(requested[0], error)
            return
        for member, container in zip(requested, created, strict=True):
            with_warnings = replace(container, warnings=[*container.warnings, *member.warnings])
            self.events.put_nowait(BatchEvent(member.name, created=with_warnings))
            starts.create_task(self._start_when_ready(member, container.id))

    def _fail(self, requested: RequestedContainer, error: Exception) -> None:
        """Queue a failure event, stop all further starts, and wake the waiting tasks."""
        self._may_start = False
        self.events.put_nowait(BatchEvent(requested.name, failure=error))
        for started in self._started.values():
            started.set()

    async def _start_when_ready(
        self, requested: RequestedContainer, identifier: ContainerId
    ) -> None:
        """Start a container after those it must wait for, and report the outcome as an event.

        After an earlier failure, do nothing. A container that already runs counts as started.
        """
        for name in requested.after:
            await self._started[name].wait()
        async with self._start_slots:
            if not self._may_start:
                return
            try:
                with suppress(NotModified):  # another client has already started it
                    await self._starter.start(identifier)
            except Exception as error:  # noqa: BLE001 - told to the client
                self._fail(requested, error)
                return
        self.events.put_nowait(BatchEvent(requested.name))
        self._started[requested.name].set()


def _check_order(requested: Sequence[RequestedContainer]) -> None:
    """Raise InvalidArgument for a repeated name, or a dependency that isn't listed earlier."""
    seen: set[str] = set()
    for member in requested:
        if member.name in seen:
            raise InvalidArgument(f"the container name {member.name} is used twice")
        if missing := member.after - seen:
            raise InvalidArgument(
                f"{member.name} must start after {min(missing)}, which isn't listed before it"
            )
        seen.add(member.name)

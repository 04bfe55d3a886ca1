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
    FoundImages,
    PlannedContainer,
)
from sampan.engine.containers.registry import ContainerNameTaken, ContainerRegistry
from sampan.engine.containers.run.start import ContainerStarter
from sampan.errors import InvalidArgument, NotModified
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.ids import ContainerId
from sampan.lib.structs import Collaborator
from sampan.wire.containers import CreateRequest

MADE_TOGETHER = 16  # maximum batch size; the first batches are smaller, so starts begin early
STARTED_AT_ONCE = 64  # network setup serializes them anyway


class RequestedContainer(Struct, frozen=True):
    """One container of a request; `after` names the others that must be started before it."""

    name: str
    request: CreateRequest
    platform: str = ""
    after: frozenset[str] = frozenset()
    warnings: Sequence[str] = ()


class BringUpEvent(Struct, frozen=True):
    """An event of the container `name`: it was `created`, had a `failure`, or else started."""

    name: str
    created: CreatedContainer | None = None
    failure: Exception | None = None


class BatchStarter(Collaborator, kw_only=True):
    registry: ContainerRegistry
    creator: Creator
    starter: ContainerStarter

    async def bring_up(
        self, wanted: Sequence[RequestedContainer]
    ) -> AsyncIterator[Sequence[BringUpEvent]]:
        """Create and start the containers, yielding events as they happen.

        Raises ContainerNameTaken and planning errors; later failures are yielded as events. If the
        iterator is closed, steps in progress are finished or undone.
        """
        _check_order(wanted)
        images: FoundImages = {}
        planned = [await self._plan(member, images) for member in wanted]
        run = _Run(self, wanted)
        work = asyncio.ensure_future(run.bring_up(planned))
        news = run.news
        work.add_done_callback(lambda _: news.put_nowait(None))
        try:
            ended = False
            while not ended:
                told = [await news.get()]
                while not news.empty():
                    told.append(news.get_nowait())
                ended = None in told
                if happened := [report for report in told if report is not None]:
                    yield happened
            await work
        finally:
            work.cancel()
            await asyncio.gather(work, return_exceptions=True)

    async def _plan(self, wanted: RequestedContainer, images: FoundImages) -> PlannedContainer:
        """Plan the creation of one requested container; raise if its name is taken."""
        holder = self.registry.find(wanted.name)
        if holder is not None and holder.name == wanted.name:
            raise ContainerNameTaken(wanted.name, holder.id)
        return await self.creator.plan(
            wanted.request, name=wanted.name, platform=wanted.platform or None, images=images
        )


class _Run:
    """The state of one request.

    `_started` has an event for each name, set when that container has started or never will.
    """

    def __init__(self, verbs: BatchStarter, wanted: Sequence[RequestedContainer]) -> None:
        self._creator = verbs.creator
        self._starter = verbs.starter
        self._wanted = wanted
        self.news: asyncio.Queue[BringUpEvent | None] = asyncio.Queue()
        self._starting = asyncio.Semaphore(STARTED_AT_ONCE)
        self._started = {member.name: asyncio.Event() for member in wanted}
        self._makes = self._starts = True  # until something has failed

    async def bring_up(self, planned: Sequence[PlannedContainer]) -> None:
        """Create the containers in growing batches, and start each as soon as it may."""
        made = 0
        async with TaskGroup() as starts:
            while made < len(planned) and self._makes:
                end = made + min(max(made, 2), MADE_TOGETHER)
                await self._make(self._wanted[made:end], planned[made:end], starts)
                made = end

    async def _make(
        self,
        wanted: Sequence[RequestedContainer],
        planned: Sequence[PlannedContainer],
        starts: TaskGroup,
    ) -> None:
        """Create a batch of containers, singly after a failure, and schedule their starts."""
        try:
            created = await self._creator.make_all(planned)
        except Exception as error:  # noqa: BLE001 - told to the client
            if len(planned) > 1:  # find out which container failed
                for member, plan in zip(wanted, planned, strict=True):
                    if self._makes:
                        await self._make([member], [plan], starts)
                return
            self._makes = False
            self._fail(wanted[0], error)
            return
        for member, new in zip(wanted, created, strict=True):
            told = replace(new, warnings=[*new.warnings, *member.warnings])
            self.news.put_nowait(BringUpEvent(member.name, created=told))
            starts.create_task(self._follow(member, new.id))

    def _fail(self, wanted: RequestedContainer, error: Exception) -> None:
        """Report a failure and stop all further starts."""
        self._starts = False
        self.news.put_nowait(BringUpEvent(wanted.name, failure=error))
        for started in self._started.values():
            started.set()

    async def _follow(self, wanted: RequestedContainer, identifier: ContainerId) -> None:
        """Start a container after those it must wait for, and report the outcome."""
        for name in wanted.after:
            await self._started[name].wait()
        async with self._starting:
            if not self._starts:
                return
            try:
                with suppress(NotModified):  # another client has already started it
                    await self._starter.start(identifier)
            except Exception as error:  # noqa: BLE001 - told to the client
                self._fail(wanted, error)
                return
        self.news.put_nowait(BringUpEvent(wanted.name))
        self._started[wanted.name].set()


def _check_order(wanted: Sequence[RequestedContainer]) -> None:
    """Refuse repeated names, and containers that wait for one that isn't listed before them."""
    seen: set[str] = set()
    for member in wanted:
        if member.name in seen:
            raise InvalidArgument(f"the container name {member.name} is used twice")
        if missing := member.after - seen:
            raise InvalidArgument(
                f"{member.name} must start after {min(missing)}, which isn't listed before it"
            )
        seen.add(member.name)

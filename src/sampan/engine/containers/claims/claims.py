"""Data claims: the locks that an operation takes before it copies or replaces user data.

    claim     taken by                              containers with write access
    READ      an update's snapshot                  keep running
    COPY      `volume snapshot`, `clone`, `export`  keep running; a second copy is refused
    STILL     a backup, `--pause`, `commit`         are frozen (freeze.py)
    ALONE     a revert, a rollback, a restore       must be stopped; every other claim is excluded
    watch     an uncommitted stop-first update      run, and are recorded as writers

Starts, execs, updates and restart policies call `admit`, which waits while a STILL or ALONE claim
covers the container. Claims are lost when the daemon exits. A watch is stored in the new
container's record, so it lasts as long as the update.

Data that an unfinished restore has yet to write is `unrestored`. That state can last for hours, and
across reboots, so a start on such data is refused instead of waiting.

A source is a volume or a bind mount source. Use this module on the event loop only.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Collection, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from enum import Enum, auto
from functools import partial
from pathlib import PurePosixPath
from typing import Any

from msgspec import Struct, field
from msgspec.structs import replace

from sampan.engine.containers.claims.freeze import Freezes, Hold
from sampan.engine.containers.claims.users import DataUsers, Uses, is_touched
from sampan.engine.containers.live import LiveContainers
from sampan.engine.containers.record import AFTER, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.starts import Starts
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import ContainerId
from sampan.lib.structs import Collaborator
from sampan.volumes.mount_sources import DataPlace
from sampan.volumes.store import VolumeStore

STOP_WAITS_S = 30.0
UPDATE_ENDS_S = 900.0


class ClaimMode(Enum):
    READ = auto()
    COPY = auto()
    STILL = auto()
    ALONE = auto()


class DataClaim(Struct, eq=False):
    """A lock on data. `purpose` completes "is being" in errors: "copied", "restored"."""

    mode: ClaimMode
    purpose: str
    places: Sequence[DataPlace]
    containers: Collection[str] = ()  # IDs of containers covered regardless of their mounts
    # Whether the claim also covers containers that mount the data read-only.
    by_readers: bool = False
    despite: Collection[str] = ()  # IDs of containers whose updates are not waited for
    holder: object = field(default_factory=asyncio.current_task)

    def excludes(self, other: "DataClaim") -> bool:
        """Return whether the claims overlap, and one is ALONE or both are COPY."""
        modes = {self.mode, other.mode}
        if ClaimMode.ALONE not in modes and modes != {ClaimMode.COPY}:
            return False
        return any(place.overlaps(theirs) for place in self.places for theirs in other.places)


class DataClaimed(Conflict):
    def __init__(self, place: DataPlace, purpose: str) -> None:
        super().__init__(f"{_title(place)} is being {purpose}: try again when that has finished")
        self.reason = f"it is being {purpose}"


class DataInUse(Conflict):
    def __init__(self, place: DataPlace, users: Sequence[Container]) -> None:
        self.names = ", ".join(dict.fromkeys(user.known_name for user in users))
        super().__init__(
            f"{_title(place)} is in use by running containers: {self.names}",
            hint=f"stop {self.names} first",
        )


class DataHeldOpen(Conflict):
    def __init__(self, place: DataPlace, holder: str) -> None:
        super().__init__(f"{holder} writes to a file in {place.name}", hint="stop it first")


class UnrestoredData(Struct, frozen=True):
    """A volume or bind mount that the restore of `backup` has yet to write."""

    place: DataPlace
    backup: str
    is_running: bool


class DataNotRestored(Conflict):
    def __init__(self, data: UnrestoredData) -> None:
        state = "is still running" if data.is_running else "has failed"
        advice = "wait for it" if data.is_running else "run it again"
        super().__init__(
            f"{_title(data.place)} isn't restored yet: the restore of backup {data.backup} {state}",
            hint=f"{advice}, or give it up with `sampan restore --abort`",
        )


class HoldOvertaken(Conflict):
    """A container had to stop while its data was being copied."""


def _title(place: DataPlace) -> str:
    return place.name if place.name.startswith("/") else f"volume {place.name}"


class DataClaims(Collaborator, kw_only=True):
    registry: ContainerRegistry
    starts: Starts
    users: DataUsers
    freezes: Freezes
    unrestored: Sequence[UnrestoredData] = ()
    _claims: list[DataClaim] = field(default_factory=list)
    _waiting: list[object] = field(default_factory=list)  # tasks waiting for a STILL claim
    _stops: dict[asyncio.Future[Any], ContainerId] = field(default_factory=dict)

    # --- claims -----------------------------------------------------------------------------------

    @asynccontextmanager
    async def read(self, places: Sequence[DataPlace]) -> AsyncIterator[None]:
        """Prevent the data from being replaced during the block.

        Waits up to `CLAIM_TIMEOUT_S` for an exclusive claim to end, then raises DataClaimed.
        """
        claim = DataClaim(ClaimMode.READ, "copied", places)
        await self._await_turn(claim, UPDATE_ENDS_S)
        with self._granted(claim):
            yield

    @asynccontextmanager
    async def copy(self, place: DataPlace) -> AsyncIterator[None]:
        """Hold the exclusive right to copy the data or change its snapshots.

        Raises DataClaimed without waiting if a conflicting claim exists.
        """
        claim = DataClaim(ClaimMode.COPY, "copied", [place])
        await self._await_turn(claim, 0)
        with self._granted(claim):
            yield

    @asynccontextmanager
    async def hold_still(
        self,
        places: Sequence[DataPlace],
        containers: Collection[str] = (),
        patience_s: float = UPDATE_ENDS_S,
        despite: Collection[str] = (),
    ) -> AsyncIterator[Hold]:
        """Freeze the data's writers and `containers` during the block, and delay their starts.

        First waits for their starts, stops and updates (except those of `ignored_updates`), so an
        update must not freeze its own containers. Raises Conflict if the wait exceeds `timeout_s`,
        and Unsupported if the engine cannot pause containers.
        """
        claim = DataClaim(ClaimMode.STILL, "copied", places, containers, despite=despite)
        self._waiting.append(claim.holder)
        self.starts.wake_waiters()
        try:
            await self._await_turn(claim, patience_s)
        finally:
            self._waiting.remove(claim.holder)
        with self._granted(claim):
            async with self.freezes.hold(partial(self._is_covered, claim)) as hold:
                await pass_point(StoppingPoint.HELD_STILL)
                yield hold

    @asynccontextmanager
    async def hold_intact(
        self, places: Sequence[DataPlace], despite: Collection[str] = ()
    ) -> AsyncIterator[None]:
        """Freeze the writers like `freeze_writers`, and verify afterwards that they stayed frozen.

        Raises HoldInterrupted if a writer was stopped, and Conflict if one could not be paused.
        """
        async with self.hold_still(places, despite=despite) as hold:
            yield
        if hold.broken:
            raise (HoldOvertaken if hold.is_overtaken else Conflict)(hold.broken)

    @asynccontextmanager
    async def be_alone(
        self,
        places: Sequence[DataPlace],
        purpose: str,
        *,
        own: Collection[str] = (),
        swaps: bool = True,
        patience_s: float = 0,
    ) -> AsyncIterator[None]:
        """Hold exclusive access to the data: its users cannot start during the block.

        `excluded_ids` are the containers that the caller stops itself; they cannot start either.
        With `swaps_directories`, read-only users must be stopped too. Raises DataInUse if another
        container uses the data, and DataClaimed if a conflicting claim outlasts `timeout_s`.
        """
        claim = DataClaim(ClaimMode.ALONE, purpose, places, own, by_readers=swaps)
        await self._await_turn(claim, patience_s)
        with self._granted(claim):
            # Check after registering the claim, so that no user can start after the check.
            await self.check_unused(places, own=own, swaps=swaps)
            yield

    async def check_unused(
        self, places: Sequence[DataPlace], *, own: Collection[str] = (), swaps: bool = True
    ) -> None:
        """Raise DataInUse if active containers other than `excluded_ids` may write to the data.

        With `swaps_directories`, read-only users count too. Containers whose restart is waiting for
        a restore do not count.
        """
        for place in places:
            users = await self.users.list_users([place], by_readers=swaps, but=own)
            if users := [user for user in users if not self._is_awaiting_restore(user)]:
                raise DataInUse(place, users)

    async def check_closed(self, places: Iterable[DataPlace]) -> None:
        """Raise DataHeldOpen if a host process has one of the data's files open for writing."""
        for place in places:
            if holder := await self.users.find_host_writer(place):
                raise DataHeldOpen(place, holder)

    async def _await_turn(self, claim: DataClaim, patience_s: float) -> None:
        """Wait until the claim can be granted; raise Conflict after `timeout_s`.

        No other task runs between the last check and the return.
        """
        deadline = asyncio.get_running_loop().time() + patience_s
        while True:
            await self.users.catch_up()
            obstacle = self._find_obstacle(claim)
            if obstacle is None:
                return
            left_s = deadline - asyncio.get_running_loop().time()
            if left_s <= 0:
                raise obstacle
            await self.starts.until(lambda: self._find_obstacle(claim) is None, left_s)

    def _find_obstacle(self, claim: DataClaim) -> Conflict | None:
        """Return the error that explains why the claim cannot be granted now, or None."""
        for other in filter(claim.excludes, self._claims):
            # A copy that waits for an update to finish must not block that update's revert. The
            # copy scans all files again, so it treats the revert like any other write.
            is_in_place = claim.mode is ClaimMode.ALONE and not claim.by_readers
            if is_in_place and other.holder in self._waiting:
                continue
            common = (place for place in claim.places if any(map(place.overlaps, other.places)))
            return DataClaimed(next(common), other.purpose)
        if claim.mode is ClaimMode.STILL:
            busy = self.users.list_updated(with_drain=True).difference(claim.despite)
            busy.update(self._stops.values())
            for container in self.registry.list_all():
                is_busy = container.id in busy or container.id in self.starts
                if is_busy and self._is_covered(claim, container):
                    why = "it is being updated, started or stopped"
                    return Conflict(f"{container.known_name} can't be paused: {why}")
        return None

    @contextmanager
    def _granted(self, claim: DataClaim) -> Iterator[None]:
        """Register the claim during the block, and wake waiting tasks afterwards."""
        self._claims.append(claim)
        try:
            yield
        finally:
            self._claims.remove(claim)
            self.starts.wake_waiters()

    def _is_covered(self, claim: DataClaim, container: Container) -> bool:
        """Return whether the claim applies to the container, by ID or by its cached mounts."""
        uses = self.users.recall(container)
        return container.id in claim.containers or is_touched(
            claim.places, uses, by_readers=claim.by_readers
        )

    # --- the containers' side ---------------------------------------------------------------------

    def is_barred(self, container: Container) -> bool:
        """Return whether a claim keeps an admitted or running container from running now."""
        return any(
            claim.mode in {ClaimMode.STILL, ClaimMode.ALONE} and self._is_covered(claim, container)
            for claim in self._claims
        )

    async def admit(self, container: Container) -> None:
        """Wait, without a timeout, until no claim prevents the container from running.

        Refreshes the cached mounts of a stopped container. No other task runs between the last
        check and the return.
        """
        if container.mounts and not container.state.pid:  # claims resolve running containers
            await self.users.look_up(container)
        if self.is_barred(container):
            await self.starts.until(lambda: not self.is_barred(container))

    @asynccontextmanager
    async def starting(self, container: Container) -> AsyncIterator[None]:
        """Wait for `admit`, then mark the container as starting during the block.

        Records the container as a writer in stop-first updates that share its data. Raises
        DataNotRestored if it mounts data that a restore has yet to write.
        """
        if self.unrestored:  # refuse now, instead of waiting for the restore's claim
            await self.users.list_uses(container)
            self._check_restored(container)
        await self.admit(container)
        self._check_restored(container)
        with self.starts.underway(container.id):
            await self._tell_watches(container, self.users.recall(container))
            yield

    def _find_unrestored(self, container: Container) -> UnrestoredData | None:
        uses = self.users.recall(container)
        for data in self.unrestored:
            if is_touched([data.place], uses, by_readers=True):
                return data
        return None

    def _check_restored(self, container: Container) -> None:
        """Raise DataNotRestored if the container is stopped and mounts unrestored data."""
        if not container.state.pid and (data := self._find_unrestored(container)):
            raise DataNotRestored(data)

    def _is_awaiting_restore(self, container: Container) -> bool:
        """Return whether unrestored data keeps the container's restart policy from starting it."""
        is_waiting = container.state.restarting and container.id not in self.starts
        return is_waiting and self._find_unrestored(container) is not None

    def is_superseded(self, container: Container) -> bool:
        """Return whether the container's successor has its data, so that it must stay stopped."""
        return self.registry.find_stand_in(container.id) is not None

    async def note_copy_into(self, container: Container, path: str) -> None:
        """Record a `cp` to `path` as a write, in the stop-first updates that share the data."""
        if self._list_watches():
            target = PurePosixPath("/", path)
            reached = [
                use
                for use in await self.users.list_uses(container)
                if target.is_relative_to(use.destination)
                or PurePosixPath(use.destination).is_relative_to(target)
            ]
            await self._tell_watches(None, reached, f"a copy into {container.known_name}")

    async def _tell_watches(self, writer: Container | None, uses: Uses, name: str = "") -> None:
        """Record an outside writer in each uncommitted stop-first update whose data it shares."""
        for successor in self._list_watches() if uses else ():
            if writer and writer.id in {successor.id, successor.part.other}:
                continue
            places = await self.users.list_written([successor])
            writers = {
                place.name: writer.known_name if writer else name
                for place in places
                if is_touched([place], uses)
            }
            if writers:
                with suppress(NotFound):  # the update has ended
                    await self.registry.update_anyway(successor.id, partial(_add_writers, writers))

    def _list_watches(self) -> list[Container]:
        """Return the new containers of all uncommitted stop-first updates."""
        return [half for half in self.registry.list_halves() if half.part.role == AFTER]

    async def admit_stop(
        self, container: Container, ended: asyncio.Future[Any], *, is_kill: bool
    ) -> None:
        """Ensure that the container is thawed for a stop; delay new freezes until `stop_done`.

        A stop waits up to `STOP_THAW_TIMEOUT_S` for a current freeze to end; a kill does not wait.
        The container is then thawed, and the hold is marked as broken.
        """
        self._stops[ended] = container.id
        ended.add_done_callback(self._stops.pop)
        is_held: Callable[[], bool] = partial(self.freezes.is_held, container)
        if is_held() and not is_kill:
            await self.starts.until(lambda: not is_held(), STOP_WAITS_S)
        if is_held():
            await self.freezes.let_go(container)


def make_claims(
    registry: ContainerRegistry, live: LiveContainers, workers: Workers, store: VolumeStore
) -> DataClaims:
    users = DataUsers(registry=registry, starts=live.starts, workers=workers, store=store)
    freezes = Freezes(registry, live.tasks)
    return DataClaims(registry=registry, starts=live.starts, users=users, freezes=freezes)


def _add_writers(writers: dict[str, str], successor: Container) -> Container:
    """Return the successor with `writers` added, if it tracks writers; existing entries win."""
    part = successor.succession
    if part is None or part.other_writers is None:
        return successor
    return replace(successor, succession=replace(part, other_writers=writers | part.other_writers))

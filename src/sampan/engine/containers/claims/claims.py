"""Data claims: the locks that an operation takes before it copies or replaces user data.

    mode       taken by                              containers with write access
    READ       an update's snapshot                  keep running
    COPY       `volume snapshot`, `clone`, `export`  keep running; a second copy is refused
    FROZEN     a backup, `--pause`, `commit`         are frozen (freeze.py)
    EXCLUSIVE  a revert, a rollback, a restore       must be stopped; every other claim is excluded

Starts, execs, updates and restart policies call `admit`, which waits while a FROZEN or EXCLUSIVE
claim covers the container. Claims are lost when the daemon exits.

An uncommitted stop-first update takes no claim, but tracks which other containers may have written
to its data. That is stored in the new container's record, so it lasts as long as the update.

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
from sampan.engine.containers.claims.users import DataUsers, ResolvedDataMounts, affects_sources
from sampan.engine.containers.live import LiveContainers
from sampan.engine.containers.record import ROLE_STOP_FIRST, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.starts import StartTracker
from sampan.errors import Conflict, NotFound
from sampan.lib.concurrency.failpoints import StoppingPoint, pass_point
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import ContainerId
from sampan.lib.structs import BaseComponent
from sampan.volumes.mount_sources import DataLocation
from sampan.volumes.store import VolumeStore

STOP_THAW_TIMEOUT_S = 30.0
CLAIM_TIMEOUT_S = 900.0


class ClaimMode(Enum):
    READ = auto()
    COPY = auto()
    # The writers are frozen.
    FROZEN = auto()
    # Exclusive access: the users are stopped.
    EXCLUSIVE = auto()


class DataClaim(Struct, eq=False):
    """A lock on data. `purpose` completes "is being" in errors: "copied", "restored"."""

    mode: ClaimMode
    purpose: str
    sources: Sequence[DataLocation]
    containers: Collection[str] = ()  # IDs of containers covered regardless of their mounts
    # Whether the claim also covers containers that mount the data read-only.
    includes_readers: bool = False
    ignored_updates: Collection[str] = ()  # IDs of containers whose updates are not waited for
    holder: object = field(default_factory=asyncio.current_task)

    def conflicts_with(self, other: "DataClaim") -> bool:
        """Return whether the claims overlap, and one is EXCLUSIVE or both are COPY."""
        modes = {self.mode, other.mode}
        if ClaimMode.EXCLUSIVE not in modes and modes != {ClaimMode.COPY}:
            return False
        return any(
            source.overlaps(other_source)
            for source in self.sources
            for other_source in other.sources
        )


class DataClaimed(Conflict):
    def __init__(self, source: DataLocation, purpose: str) -> None:
        super().__init__(
            f"{_describe_source(source)} is being {purpose}: try again when that has finished"
        )
        self.reason = f"it is being {purpose}"


class DataInUse(Conflict):
    def __init__(self, source: DataLocation, users: Sequence[Container]) -> None:
        self.names = ", ".join(dict.fromkeys(user.display_name for user in users))
        super().__init__(
            f"{_describe_source(source)} is in use by running containers: {self.names}",
            hint=f"stop {self.names} first",
        )


class DataOpenForWriting(Conflict):
    def __init__(self, source: DataLocation, holder: str) -> None:
        super().__init__(f"{holder} writes to a file in {source.name}", hint="stop it first")


class UnrestoredData(Struct, frozen=True):
    """A volume or bind mount that the restore of `backup` has yet to write."""

    location: DataLocation
    backup: str
    is_running: bool


class DataNotRestored(Conflict):
    def __init__(self, data: UnrestoredData) -> None:
        state = "is still running" if data.is_running else "has failed"
        advice = "wait for it" if data.is_running else "run it again"
        super().__init__(
            f"{_describe_source(data.location)} isn't restored yet: "
            f"the restore of backup {data.backup} {state}",
            hint=f"{advice}, or give it up with `sampan restore --abort`",
        )


class HoldInterrupted(Conflict):
    """A container had to stop while its data was being copied."""


def _describe_source(source: DataLocation) -> str:
    """Return the source's host path, or `volume NAME`."""
    return source.name if source.name.startswith("/") else f"volume {source.name}"


class DataClaims(BaseComponent, kw_only=True):
    registry: ContainerRegistry
    starts: StartTracker
    users: DataUsers
    freezes: Freezes
    unrestored: Sequence[UnrestoredData] = ()
    _claims: list[DataClaim] = field(default_factory=list)
    _freeze_waiters: list[object] = field(default_factory=list)  # waiting for a FROZEN claim
    _pending_stops: dict[asyncio.Future[Any], ContainerId] = field(default_factory=dict)

    # --- claims -----------------------------------------------------------------------------------

    @asynccontextmanager
    async def claim_read(self, sources: Sequence[DataLocation]) -> AsyncIterator[None]:
        """Prevent the data from being replaced during the block.

        Waits up to `CLAIM_TIMEOUT_S` for an exclusive claim to end, then raises DataClaimed.
        """
        claim = DataClaim(ClaimMode.READ, "copied", sources)
        await self._wait_until_grantable(claim, CLAIM_TIMEOUT_S)
        with self._register_claim(claim):
            yield

    @asynccontextmanager
    async def claim_copy(self, source: DataLocation) -> AsyncIterator[None]:
        """Hold the exclusive right to copy the data or change its snapshots.

        Raises DataClaimed without waiting if a conflicting claim exists.
        """
        claim = DataClaim(ClaimMode.COPY, "copied", [source])
        await self._wait_until_grantable(claim, 0)
        with self._register_claim(claim):
            yield

    @asynccontextmanager
    async def freeze_writers(
        self,
        sources: Sequence[DataLocation],
        containers: Collection[str] = (),
        timeout_s: float = CLAIM_TIMEOUT_S,
        ignored_updates: Collection[str] = (),
    ) -> AsyncIterator[Hold]:
        """Freeze the data's writers and `containers` during the block, and delay their starts.

        First waits for their starts, stops and updates (except those of `ignored_updates`), so an
        update must not freeze its own containers. Raises Conflict if the wait exceeds `timeout_s`,
        and Unsupported if the engine cannot pause containers.
        """
        claim = DataClaim(
            ClaimMode.FROZEN, "copied", sources, containers, ignored_updates=ignored_updates
        )
        self._freeze_waiters.append(claim.holder)
        self.starts.wake_waiters()
        try:
            await self._wait_until_grantable(claim, timeout_s)
        finally:
            self._freeze_waiters.remove(claim.holder)
        with self._register_claim(claim):
            async with self.freezes.hold(partial(self._is_covered, claim)) as hold:
                await pass_point(StoppingPoint.WRITERS_PAUSED)
                yield hold

    @asynccontextmanager
    async def freeze_writers_checked(
        self, sources: Sequence[DataLocation], ignored_updates: Collection[str] = ()
    ) -> AsyncIterator[None]:
        """Freeze the writers like `freeze_writers`, and verify afterwards that they stayed frozen.

        Raises HoldInterrupted if a writer was stopped, and Conflict if one could not be paused.
        """
        async with self.freeze_writers(sources, ignored_updates=ignored_updates) as hold:
            yield
        if hold.failure:
            raise (HoldInterrupted if hold.is_interrupted else Conflict)(hold.failure)

    @asynccontextmanager
    async def claim_exclusive(
        self,
        sources: Sequence[DataLocation],
        purpose: str,
        *,
        excluded_ids: Collection[str] = (),
        swaps_directories: bool = True,
        timeout_s: float = 0,
    ) -> AsyncIterator[None]:
        """Hold exclusive access to the data: its users cannot start during the block.

        `excluded_ids` are the containers that the caller stops itself; they cannot start either.
        With `swaps_directories`, read-only users must be stopped too. Raises DataInUse if another
        container uses the data, and DataClaimed if a conflicting claim outlasts `timeout_s`.
        """
        claim = DataClaim(
            ClaimMode.EXCLUSIVE, purpose, sources, excluded_ids, includes_readers=swaps_directories
        )
        await self._wait_until_grantable(claim, timeout_s)
        with self._register_claim(claim):
            # Check after registering the claim, so that no user can start after the check.
            await self.check_unused(
                sources, excluded_ids=excluded_ids, swaps_directories=swaps_directories
            )
            yield

    async def check_unused(
        self,
        sources: Sequence[DataLocation],
        *,
        excluded_ids: Collection[str] = (),
        swaps_directories: bool = True,
    ) -> None:
        """Raise DataInUse if active containers other than `excluded_ids` may write to the data.

        With `swaps_directories`, read-only users count too. Containers whose restart is waiting for
        a restore do not count.
        """
        for source in sources:
            users = await self.users.list_users(
                [source], include_readers=swaps_directories, excluded_ids=excluded_ids
            )
            if users := [user for user in users if not self._is_awaiting_restore(user)]:
                raise DataInUse(source, users)

    async def check_no_host_writers(self, sources: Iterable[DataLocation]) -> None:
        """Raise DataOpenForWriting if a host process has a file of the data open for writing."""
        for source in sources:
            if holder := await self.users.find_host_writer(source):
                raise DataOpenForWriting(source, holder)

    async def _wait_until_grantable(self, claim: DataClaim, timeout_s: float) -> None:
        """Wait until the claim can be granted; raise Conflict after `timeout_s`.

        No other task runs between the last check and the return.
        """
        deadline = asyncio.get_running_loop().time() + timeout_s
        while True:
            await self.users.resolve_active_mounts()
            conflict = self._find_conflict(claim)
            if conflict is None:
                return
            remaining_s = deadline - asyncio.get_running_loop().time()
            if remaining_s <= 0:
                raise conflict
            await self.starts.wait_until(lambda: self._find_conflict(claim) is None, remaining_s)

    def _find_conflict(self, claim: DataClaim) -> Conflict | None:
        """Return the error that explains why the claim cannot be granted now, or None.

        A conflicting claim gives DataClaimed, except that an in-place EXCLUSIVE claim ignores
        holders that are waiting to freeze. A FROZEN claim also conflicts with a covered container
        that is being updated, started or stopped.
        """
        for other in filter(claim.conflicts_with, self._claims):
            # A copy that waits for an update to finish must not block that update's revert. The
            # copy scans all files again, so it treats the revert like any other write.
            is_in_place = claim.mode is ClaimMode.EXCLUSIVE and not claim.includes_readers
            if is_in_place and other.holder in self._freeze_waiters:
                continue
            overlapping = (
                source for source in claim.sources if any(map(source.overlaps, other.sources))
            )
            return DataClaimed(next(overlapping), other.purpose)
        if claim.mode is ClaimMode.FROZEN:
            busy = self.users.list_updating(include_draining=True).difference(claim.ignored_updates)
            busy.update(self._pending_stops.values())
            for container in self.registry.list_all():
                is_busy = container.id in busy or container.id in self.starts
                if is_busy and self._is_covered(claim, container):
                    reason = "it is being updated, started or stopped"
                    return Conflict(f"{container.display_name} can't be paused: {reason}")
        return None

    @contextmanager
    def _register_claim(self, claim: DataClaim) -> Iterator[None]:
        """Register the claim during the block, and wake waiting tasks afterwards."""
        self._claims.append(claim)
        try:
            yield
        finally:
            self._claims.remove(claim)
            self.starts.wake_waiters()

    def _is_covered(self, claim: DataClaim, container: Container) -> bool:
        """Return whether the claim applies to the container, by ID or by its cached mounts."""
        mounts = self.users.get_cached_mounts(container)
        return container.id in claim.containers or affects_sources(
            claim.sources, mounts, include_readers=claim.includes_readers
        )

    # --- the containers' side ---------------------------------------------------------------------

    def is_blocked(self, container: Container) -> bool:
        """Return whether a freezing or exclusive claim covers the container now."""
        return any(
            claim.mode in {ClaimMode.FROZEN, ClaimMode.EXCLUSIVE}
            and self._is_covered(claim, container)
            for claim in self._claims
        )

    async def admit(self, container: Container) -> None:
        """Wait, without a timeout, until no claim prevents the container from running.

        Refreshes the cached mounts of a stopped container. No other task runs between the last
        check and the return.
        """
        if container.mounts and not container.state.pid:  # claims resolve running containers
            await self.users.resolve_mounts(container)
        if self.is_blocked(container):
            await self.starts.wait_until(lambda: not self.is_blocked(container))

    @asynccontextmanager
    async def admit_start(self, container: Container) -> AsyncIterator[None]:
        """Wait for `admit`, then mark the container as starting during the block.

        Records the container as a writer in stop-first updates that share its data. Raises
        DataNotRestored if it mounts data that a restore has yet to write.
        """
        if self.unrestored:  # refuse now, instead of waiting for the restore's claim
            await self.users.list_mounts(container)
            self._check_restored(container)
        await self.admit(container)
        self._check_restored(container)
        with self.starts.track(container.id):
            await self._record_writer(container, self.users.get_cached_mounts(container))
            yield

    def _find_unrestored(self, container: Container) -> UnrestoredData | None:
        """Return the first unrestored data that the container's cached mounts read or write."""
        mounts = self.users.get_cached_mounts(container)
        for data in self.unrestored:
            if affects_sources([data.location], mounts, include_readers=True):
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
        return self.registry.find_stop_first_successor(container.id) is not None

    async def record_copy_into(self, container: Container, path: str) -> None:
        """Record a `cp` to `path` as a write, in the stop-first updates that share the data."""
        if self._list_stop_first_successors():
            target = PurePosixPath("/", path)
            affected = [
                mount
                for mount in await self.users.list_mounts(container)
                if target.is_relative_to(mount.destination)
                or PurePosixPath(mount.destination).is_relative_to(target)
            ]
            await self._record_writer(None, affected, f"a copy into {container.display_name}")

    async def _record_writer(
        self, writer: Container | None, mounts: ResolvedDataMounts, name: str = ""
    ) -> None:
        """Record an outside writer in each uncommitted stop-first update whose data it shares.

        Without a `writer` container, records `name`. An update's own containers don't count. The
        record is stored on a best-effort basis.
        """
        for successor in self._list_stop_first_successors() if mounts else ():
            if writer and writer.id in {successor.id, successor.replacement_state.other}:
                continue
            sources = await self.users.list_writable_sources([successor])
            writers = {
                source.name: writer.display_name if writer else name
                for source in sources
                if affects_sources([source], mounts)
            }
            if writers:
                with suppress(NotFound):  # the update has ended
                    await self.registry.update_best_effort(
                        successor.id, partial(_add_writers, writers)
                    )

    def _list_stop_first_successors(self) -> list[Container]:
        """Return the new containers of all uncommitted stop-first updates."""
        return [
            container
            for container in self.registry.list_hidden()
            if container.replacement_state.role == ROLE_STOP_FIRST
        ]

    async def admit_stop(
        self, container: Container, stop_done: asyncio.Future[Any], *, is_kill: bool
    ) -> None:
        """Ensure that the container is thawed for a stop; delay new freezes until `stop_done`.

        A stop waits up to `STOP_THAW_TIMEOUT_S` for a current freeze to end; a kill does not wait.
        The container is then thawed, and the hold is marked as interrupted.
        """
        self._pending_stops[stop_done] = container.id
        stop_done.add_done_callback(self._pending_stops.pop)
        is_held: Callable[[], bool] = partial(self.freezes.is_held, container)
        if is_held() and not is_kill:
            await self.starts.wait_until(lambda: not is_held(), STOP_THAW_TIMEOUT_S)
        if is_held():
            await self.freezes.force_thaw(container)


def make_claims(
    registry: ContainerRegistry, live: LiveContainers, workers: Workers, store: VolumeStore
) -> DataClaims:
    users = DataUsers(registry=registry, starts=live.starts, workers=workers, store=store)
    freezes = Freezes(registry, live.tasks)
    return DataClaims(registry=registry, starts=live.starts, users=users, freezes=freezes)


def _add_writers(writers: dict[str, str], successor: Container) -> Container:
    """Return the successor with `writers` added, if it tracks writers; existing entries win."""
    replacement = successor.replacement
    if replacement is None or replacement.other_writers is None:
        return successor
    return replace(
        successor,
        replacement=replace(replacement, other_writers=writers | replacement.other_writers),
    )

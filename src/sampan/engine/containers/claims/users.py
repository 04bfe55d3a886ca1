"""Find the containers that use a volume or bind mount source.

A container uses the data if one of its mounts resolves to the same directory, a parent or a
subdirectory, through any volume, path or symlink. Mounts are resolved at each start, so the result
reflects what is actually mounted. All kinds of containers count: swarm tasks, job runs, `--rm`
containers and the hidden containers of updates. Use on the event loop only.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from msgspec import Struct, field

from sampan.engine.containers.record import RETIRED, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.starts import Starts
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import ContainerId
from sampan.lib.structs import Collaborator
from sampan.volumes.mount_sources import DataPlace, find_place
from sampan.volumes.place_snapshots import PlaceSnapshots
from sampan.volumes.store import VolumeStore

ANSWER_S = 2.0  # timeout for resolving a path; the unresolved path is used after it


class PlaceUse(Struct, frozen=True):
    """One mount of a container, with its resolved source."""

    place: DataPlace
    destination: str
    is_writable: bool


Uses = Sequence[PlaceUse]


def is_touched(places: Iterable[DataPlace], uses: Uses, *, by_readers: bool = False) -> bool:
    """Return whether the mounts may write to one of `sources`.

    `include_readers` also counts read-only mounts of a source or of a path inside it, which would
    keep showing the old files if the directory were swapped.
    """
    return any(
        place.overlaps(use.place) if use.is_writable else by_readers and place.holds(use.place.path)
        for place in places
        for use in uses
    )


class DataUsers(Collaborator, kw_only=True):
    registry: ContainerRegistry
    starts: Starts
    workers: Workers
    store: VolumeStore
    _uses: dict[ContainerId, Uses] = field(default_factory=dict)
    _updated: set[ContainerId] = field(default_factory=set)  # also before their successors exist

    # --- a container's mounts ---------------------------------------------------------------------

    async def locate(self, *, volume: str = "", path: str = "") -> DataPlace | None:
        """Resolve a volume, or else a host path; return None for a socket.

        After an I/O error or a timeout, returns the unresolved path, marked as remote.
        """
        name = volume or path
        try:
            return await self.workers.run_within(
                ANSWER_S, find_place, self.store, volume, path, key=f"place {name}"
            )
        except OSError:  # TimeoutError too
            written = self.store.mountpoint(volume) if volume else Path(path)
            return DataPlace(name, written, is_remote=True)

    async def look_up(self, container: Container) -> Uses:
        """Resolve the container's volumes and bind mounts, and cache the result."""
        uses = []
        for point in container.mounts:
            if point.type in {"bind", "volume"}:
                place = await self.locate(volume=point.name, path=point.source)
                if place is not None:
                    uses.append(PlaceUse(place, point.destination, point.rw))
        if container.id in self.registry:
            self._uses[container.id] = uses
        return uses

    async def list_uses(self, container: Container) -> Uses:
        """Return the mounts of the current run, or resolve and cache those of the next start."""
        has_run = container.state.pid or container.id in self.starts
        known = self._uses.get(container.id)
        # Resolve incomplete results again: a start creates missing directories after the lookup,
        # and an unresponsive disk may recover.
        if (
            has_run
            and known
            and all(use.place.has_files and not use.place.is_remote for use in known)
        ):
            return known
        return await self.look_up(container)

    def recall(self, container: Container) -> Uses:
        """Return a container's cached mounts; empty if they have not been resolved."""
        return self._uses.get(container.id, ())

    def forget(self, container: Container) -> None:
        self._uses.pop(container.id, None)

    async def list_written(self, containers: Iterable[Container]) -> list[DataPlace]:
        """Return the mount sources with files that the containers may write, each once."""
        places: dict[Path, DataPlace] = {}
        for container in containers:
            for use in await self.list_uses(container):
                if use.is_writable and use.place.has_files:
                    places.setdefault(use.place.path, use.place)
        return list(places.values())

    async def have_common_data(self, first: Container, second: Container) -> bool:
        """Return whether two containers mount overlapping data, and one of them may write."""
        ours = await self.list_uses(first)
        theirs = await self.list_uses(second)
        is_ours_touched = is_touched([use.place for use in ours], theirs)
        return is_ours_touched or is_touched([use.place for use in theirs], ours)

    # --- a source's users -------------------------------------------------------------------------

    async def list_users(
        self, places: Collection[DataPlace], *, by_readers: bool = False, but: Collection[str] = ()
    ) -> list[Container]:
        """Return the active containers that may write to the data, except `excluded_ids`."""
        await self.catch_up()
        return [
            container
            for container in self._list_active()
            if container.id not in but
            and is_touched(places, self.recall(container), by_readers=by_readers)
        ]

    async def list_possible_writers(self, places: Collection[DataPlace]) -> list[Container]:
        """Return the containers that may write to the data whenever they run."""
        return [
            container
            for container in self.registry.list_all()
            if is_touched(places, await self.list_uses(container))
        ]

    async def find_host_writer(self, place: DataPlace) -> str:
        """Return a process that has a file of the source open for writing, or "".

        Call after stopping its containers. Other clients of a file server cannot be detected.
        """
        if place.is_remote or not place.has_files:
            return ""
        find = PlaceSnapshots(self.store, place).find_holder
        return await self.workers.run(partial(find, writers_only=True))

    async def catch_up(self) -> None:
        """Resolve mounts until every active container has a cached result."""
        while unknown := [
            container
            for container in self._list_active()
            if container.mounts and container.id not in self._uses
        ]:
            for container in unknown:
                await self.look_up(container)

    def _list_active(self) -> list[Container]:
        """Return the containers that are running, starting or part of an uncommitted update."""
        waiting = self.list_updated()
        return [
            container
            for container in self.registry.list_all()
            if container.state.running or container.id in self.starts or container.id in waiting
        ]

    # --- updates ----------------------------------------------------------------------------------

    @contextmanager
    def updating(self, container: Container) -> Iterator[None]:
        """Count a container as being updated during the block, and wake waiting tasks afterwards."""
        self._updated.add(container.id)
        try:
            yield
        finally:
            self._updated.discard(container.id)
            self.starts.wake_waiters()

    def list_updated(self, *, with_drain: bool = False) -> set[ContainerId]:
        """Return the IDs of the old and new containers of uncommitted updates.

        `include_draining` includes committed updates whose old container still exists.
        """
        updated = set(self._updated)
        for half in self.registry.list_halves():
            if with_drain or half.part.role != RETIRED:
                updated |= {half.id, half.part.other}
        return updated

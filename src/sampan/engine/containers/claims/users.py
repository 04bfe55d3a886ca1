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

from sampan.engine.containers.record import ROLE_RETIRED, Container
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.containers.run.starts import StartTracker
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import ContainerId
from sampan.lib.structs import BaseComponent
from sampan.volumes.location_snapshots import LocationSnapshots
from sampan.volumes.mount_sources import DataLocation, resolve_location
from sampan.volumes.store import VolumeStore

RESOLVE_TIMEOUT_S = 2.0  # timeout for resolving a path; the unresolved path is used after it


class ResolvedDataMount(Struct, frozen=True):
    """One mount of a container, with its resolved source."""

    location: DataLocation
    destination: str
    is_writable: bool


ResolvedDataMounts = Sequence[ResolvedDataMount]


def affects_sources(
    sources: Iterable[DataLocation], mounts: ResolvedDataMounts, *, include_readers: bool = False
) -> bool:
    """Return whether the mounts may write to one of `sources`.

    `include_readers` also counts read-only mounts of a source or of a path inside it, which would
    keep showing the old files if the directory were swapped.
    """
    return any(
        source.overlaps(mount.location)
        if mount.is_writable
        else include_readers and source.contains(mount.location.path)
        for source in sources
        for mount in mounts
    )


class DataUsers(BaseComponent, kw_only=True):
    registry: ContainerRegistry
    starts: StartTracker
    workers: Workers
    store: VolumeStore
    _mounts_by_container: dict[ContainerId, ResolvedDataMounts] = field(default_factory=dict)
    _updating: set[ContainerId] = field(default_factory=set)  # also before their successors exist

    # --- a container's mounts ---------------------------------------------------------------------

    async def resolve_source(self, *, volume: str = "", path: str = "") -> DataLocation | None:
        """Resolve a volume, or else a host path; return None for a socket.

        After an I/O error or a timeout, returns the unresolved path, marked as remote.
        """
        name = volume or path
        try:
            return await self.workers.run_with_timeout(
                RESOLVE_TIMEOUT_S, resolve_location, self.store, volume, path, key=f"place {name}"
            )
        except OSError:  # TimeoutError too
            unresolved = self.store.mountpoint(volume) if volume else Path(path)
            return DataLocation(name, unresolved, is_remote=True)

    async def resolve_mounts(self, container: Container) -> ResolvedDataMounts:
        """Resolve the container's volumes and bind mounts, except sockets.

        Caches the result if the container is registered.
        """
        mounts = []
        for point in container.mounts:
            if point.type in {"bind", "volume"}:
                source = await self.resolve_source(volume=point.name, path=point.source)
                if source is not None:
                    mounts.append(ResolvedDataMount(source, point.destination, point.rw))
        if container.id in self.registry:
            self._mounts_by_container[container.id] = mounts
        return mounts

    async def list_mounts(self, container: Container) -> ResolvedDataMounts:
        """Return the mounts of the current run, or resolve and cache those of the next start."""
        is_active = container.state.pid or container.id in self.starts
        cached = self._mounts_by_container.get(container.id)
        # Resolve incomplete results again: a start creates missing directories after the lookup,
        # and an unresponsive disk may recover.
        if (
            is_active
            and cached
            and all(mount.location.has_files and not mount.location.is_remote for mount in cached)
        ):
            return cached
        return await self.resolve_mounts(container)

    def get_cached_mounts(self, container: Container) -> ResolvedDataMounts:
        """Return a container's cached mounts; empty if they have not been resolved."""
        return self._mounts_by_container.get(container.id, ())

    def forget(self, container: Container) -> None:
        self._mounts_by_container.pop(container.id, None)

    async def list_writable_sources(self, containers: Iterable[Container]) -> list[DataLocation]:
        """Return the mount sources with files that the containers may write, each once."""
        sources: dict[Path, DataLocation] = {}
        for container in containers:
            for mount in await self.list_mounts(container):
                if mount.is_writable and mount.location.has_files:
                    sources.setdefault(mount.location.path, mount.location)
        return list(sources.values())

    async def has_shared_data(self, first: Container, second: Container) -> bool:
        """Return whether two containers mount overlapping data, and one of them may write."""
        first_mounts = await self.list_mounts(first)
        second_mounts = await self.list_mounts(second)
        second_writes = affects_sources([mount.location for mount in first_mounts], second_mounts)
        return second_writes or affects_sources(
            [mount.location for mount in second_mounts], first_mounts
        )

    # --- a source's users -------------------------------------------------------------------------

    async def list_users(
        self,
        sources: Collection[DataLocation],
        *,
        include_readers: bool = False,
        excluded_ids: Collection[str] = (),
    ) -> list[Container]:
        """Return the active containers that may write to the data, except `excluded_ids`.

        Active means running, starting or in an uncommitted update. `include_readers` is as in
        `affects_sources`.
        """
        await self.resolve_active_mounts()
        return [
            container
            for container in self._list_active()
            if container.id not in excluded_ids
            and affects_sources(
                sources, self.get_cached_mounts(container), include_readers=include_readers
            )
        ]

    async def list_possible_writers(self, sources: Collection[DataLocation]) -> list[Container]:
        """Return the containers that may write to the data whenever they run."""
        return [
            container
            for container in self.registry.list_all()
            if affects_sources(sources, await self.list_mounts(container))
        ]

    async def find_host_writer(self, source: DataLocation) -> str:
        """Return a process that has a file of the source open for writing, or "".

        Call after stopping its containers. Other clients of a file server cannot be detected.
        """
        if source.is_remote or not source.has_files:
            return ""
        find_holder = LocationSnapshots(self.store, source).find_holder
        return await self.workers.run(partial(find_holder, writers_only=True))

    async def resolve_active_mounts(self) -> None:
        """Resolve mounts until every active container has a cached result."""
        while unresolved := [
            container
            for container in self._list_active()
            if container.mounts and container.id not in self._mounts_by_container
        ]:
            for container in unresolved:
                await self.resolve_mounts(container)

    def _list_active(self) -> list[Container]:
        """Return the containers that are running, starting or part of an uncommitted update."""
        updating = self.list_updating()
        return [
            container
            for container in self.registry.list_all()
            if container.state.running or container.id in self.starts or container.id in updating
        ]

    # --- updates ----------------------------------------------------------------------------------

    @contextmanager
    def mark_updating(self, container: Container) -> Iterator[None]:
        """Count a container as being updated during the block, then wake waiting tasks."""
        self._updating.add(container.id)
        try:
            yield
        finally:
            self._updating.discard(container.id)
            self.starts.wake_waiters()

    def list_updating(self, *, include_draining: bool = False) -> set[ContainerId]:
        """Return the IDs of the old and new containers of uncommitted updates.

        `include_draining` includes committed updates whose old container still exists.
        """
        updating = set(self._updating)
        for container in self.registry.list_hidden():
            if include_draining or container.replacement_state.role != ROLE_RETIRED:
                updating |= {container.id, container.replacement_state.other}
        return updating

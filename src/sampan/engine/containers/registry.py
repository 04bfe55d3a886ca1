"""The containers of one daemon: the only owner of their records and names.

Records are read from memory and changed by `update`, which commits the new record to the metadata
database before anyone sees it. `lock` is the lifecycle lock of one container: held over a whole
start, exit, removal or rename, never while waiting for a process to exit. Single changes need no
lock: `update` applies them to the newest record, one after the other.

A name belongs to its container from `reserve` (before the container is committed) to `remove`.
All methods run on the event loop.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    AsyncExitStack,
    asynccontextmanager,
    contextmanager,
)
from operator import attrgetter

from sampan.engine.containers import record
from sampan.engine.containers.record import ROLE_STOP_FIRST, Container
from sampan.errors import Conflict, InvalidArgument, NotFound, Unavailable
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.ids import ContainerId
from sampan.store.metadata import Documents

log = logging.getLogger(__name__)

DOCUMENT_KIND = "container"  # in the metadata database
LOCK_TIMEOUT_S = 30.0

_get_created_ns = attrgetter("created_ns")
_get_mounts = attrgetter("mounts")


class NoSuchContainer(NotFound):
    def __init__(self, name_or_id: str) -> None:
        super().__init__(f"No such container: {name_or_id}")


class AmbiguousId(InvalidArgument):
    def __init__(self, prefix: str) -> None:
        super().__init__(f"Multiple IDs found with provided prefix: {prefix}")


class ContainerNameTaken(Conflict):
    def __init__(self, name: str, holder: str) -> None:
        super().__init__(
            f'Conflict. The container name "/{name}" is already in use by container "{holder}". '
            "You have to remove (or rename) that container to be able to reuse that name."
        )


class ContainerBusy(Unavailable):
    def __init__(self, identifier: str) -> None:
        super().__init__(
            f"container {identifier} is still being started or removed",
            hint="a mount, a device or the runtime is blocking the operation; see the engine's log",
        )


Containers = list[Container]  # the registry has a method named list
RecordChange = Callable[[Container], Container]
VolumeUsers = dict[str, list[str]]


class ContainerRegistry:
    """The records and names of all containers. Call `load` before anything else."""

    def __init__(self, *, documents: Documents, workers: Workers) -> None:
        self._documents = documents
        self._workers = workers
        self._records: dict[ContainerId, Container] = {}
        self._by_history_key: dict[str, dict[ContainerId, Container]] = {}
        self._hidden: dict[ContainerId, Container] = {}
        self._names: dict[str, ContainerId] = {}
        self._image_users: dict[str, set[ContainerId]] | None = None  # built lazily
        self._unsynced_ids: set[ContainerId] = set()
        self.restarting_at_load: dict[ContainerId, Container] = {}  # as loaded, before any restart
        self._pending: dict[ContainerId, Container] = {}
        # Held from the in-use check until the image is removed.
        self.image_removal_lock = asyncio.Lock()
        self._lifecycle_locks = KeyedLocks()
        self._write_locks = KeyedLocks()

    async def load(self) -> None:
        """Load all records from the database, and fill `restarting_at_load`.

        Raises Unsupported for a newer record format.
        """
        for _, body in await self._workers.run(self._documents.list_all):
            container = record.decode(body)
            self._put(container)
            self._names[container.name] = container.id
            if container.state.restarting:
                self.restarting_at_load[container.id] = container

    # --- lookup -----------------------------------------------------------------------------------

    def get(self, name_or_id: str) -> Container:
        """Return a container as `find` does. Raises NoSuchContainer, AmbiguousId."""
        container = self.find(name_or_id)
        if container is None:
            raise NoSuchContainer(name_or_id)
        return container

    def find(self, name_or_id: str) -> Container | None:
        """Return a container by id, name, link (`parent/alias`) or id prefix, or None.

        A name may have a leading slash. Hidden containers are found too. Raises AmbiguousId if
        several ids have the prefix.
        """
        if not name_or_id:
            return None
        exact = self._records.get(ContainerId(name_or_id))
        if exact is not None:
            return exact
        id_by_name = self._names.get(name_or_id.removeprefix("/"))
        if id_by_name is not None and id_by_name in self._records:
            return self._records[id_by_name]
        parent, slash, alias = name_or_id.removeprefix("/").partition("/")
        if slash:
            return self._find_linked(parent, alias)
        matches = [
            container
            for identifier, container in self._records.items()
            if identifier.startswith(name_or_id)
        ]
        if len(matches) > 1:
            raise AmbiguousId(name_or_id)
        return matches[0] if matches else None

    def _find_linked(self, parent: str, alias: str) -> Container | None:
        """Return the container that the container `parent` links to as `alias`, or None."""
        links = self._records[self._names[parent]].links if parent in self._names else ()
        linked_id = next((link.container_id for link in links if link.alias == alias), None)
        return self._records.get(linked_id) if linked_id else None

    def list(self) -> Containers:
        """Return the containers that no update hides, oldest first."""
        return [container for container in self.list_all() if container.replacement is None]

    def list_all(self) -> Containers:
        """Return all containers, oldest first; use this to count processes, mounts or rules."""
        return sorted(self._records.values(), key=_get_created_ns)

    def list_hidden(self) -> Containers:
        """Return the hidden containers of all unfinished updates."""
        return sorted(self._hidden.values(), key=_get_created_ns)

    def list_by_history_key(self, key: str) -> Containers:
        """Return the containers of a project or lineage, including hidden ones, oldest first."""
        return sorted(self._by_history_key.get(key, {}).values(), key=_get_created_ns)

    def __contains__(self, identifier: str) -> bool:
        return identifier in self._records

    # --- changes ----------------------------------------------------------------------------------

    def lock(self, identifier: ContainerId) -> AbstractAsyncContextManager[None]:
        """Hold the lifecycle lock of one container. Never hold two at once."""
        return self._lifecycle_locks.hold(identifier)

    @asynccontextmanager
    async def lock_with_timeout(
        self, identifier: ContainerId, timeout_s: float = LOCK_TIMEOUT_S
    ) -> AsyncIterator[None]:
        """Hold the lifecycle lock; raise ContainerBusy if it isn't acquired within `timeout_s`."""
        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(self._lifecycle_locks.hold(identifier, timeout_s))
            except TimeoutError as error:
                raise ContainerBusy(identifier) from error
            yield

    async def add(self, *containers: Container) -> None:
        """Commit new containers whose names have been reserved: all or none."""
        bodies = {container.id: record.encode(container) for container in containers}
        await self._workers.run(self._documents.put_many, bodies)
        for container in containers:
            self._put(container)
        self._image_users = None

    async def update(self, identifier: ContainerId, change: RecordChange) -> Container:
        """Apply `change` to the latest record, commit it, then make it visible and return it.

        An unchanged record is not written. Raises NoSuchContainer.
        """
        async with self._lock_record(identifier) as current:
            changed = change(current)
            if changed != current:
                documents = self._documents
                put = documents.put_unsynced if identifier in self._unsynced_ids else documents.put
                await self._workers.run(put, identifier, record.encode(changed))
                self._replace(current, changed)
        return changed

    async def swap_names(self, *changes: tuple[ContainerId, RecordChange]) -> Containers:
        """Apply changes to containers that swap names, in one commit; return the new records.

        Raises NoSuchContainer.
        """
        async with AsyncExitStack() as stack:
            for identifier, _ in changes:
                await stack.enter_async_context(self._lock_record(identifier))
            changed = [change(self._records[identifier]) for identifier, change in changes]
            await self.add(*changed)
            self._names.update((container.name, container.id) for container in changed)
        return changed

    def _put(self, container: Container) -> None:
        """Add or replace a record in memory, and in the indexes."""
        if previous := self._records.get(container.id):
            self._unindex(previous)
        self._records[container.id] = container
        self._by_history_key.setdefault(container.history_key, {})[container.id] = container
        if container.replacement:
            self._hidden[container.id] = container

    def _unindex(self, container: Container) -> None:
        key = container.history_key
        self._hidden.pop(container.id, None)
        del self._by_history_key[key][container.id]
        if not self._by_history_key[key]:
            del self._by_history_key[key]

    def _replace(self, current: Container, changed: Container) -> None:
        """Swap a record in memory; drop the cache of image users if its mounts changed."""
        self._put(changed)
        if changed.mounts is not current.mounts:
            self._image_users = None

    async def update_in_memory(self, identifier: ContainerId, change: RecordChange) -> Container:
        """Apply `change` in memory only, and return the record; the next `update` saves it.

        Raises NoSuchContainer.
        """
        async with self._lock_record(identifier) as current:
            changed = change(current)
            self._replace(current, changed)
        return changed

    async def update_best_effort(
        self, identifier: ContainerId, change: RecordChange
    ) -> tuple[Container, bool]:
        """Apply `change`; return the new record and whether it was committed.

        If the commit fails, as on a full disk, logs the error and applies the change in memory
        only. Raises NoSuchContainer.
        """
        try:
            return await self.update(identifier, change), True
        except NoSuchContainer:
            raise
        except Exception:
            log.exception("change of container not saved id=%s", identifier)
            return await self.update_in_memory(identifier, change), False

    @contextmanager
    def skip_fsync(self, identifier: ContainerId) -> Iterator[None]:
        """Skip fsync during the block for updates of a container that is about to be removed.

        The updates survive a daemon crash. A power failure may lose them, but only before the
        removal has been acknowledged.
        """
        self._unsynced_ids.add(identifier)
        try:
            yield
        finally:
            self._unsynced_ids.discard(identifier)

    async def remove(self, identifier: ContainerId) -> None:
        """Delete the record and free its name: the commit point of a removal.

        Raises NoSuchContainer.
        """
        async with self._lock_record(identifier) as current:
            await self._workers.run(self._documents.remove, identifier)
            self._unindex(self._records.pop(identifier))
            self._image_users = None
            if self._names.get(current.name) == identifier:
                del self._names[current.name]

    @asynccontextmanager
    async def _lock_record(self, identifier: ContainerId) -> AsyncIterator[Container]:
        """Hold the container's write lock and yield its record. Raises NoSuchContainer."""
        async with self._write_locks.hold(identifier):
            if identifier not in self._records:
                raise NoSuchContainer(identifier)
            yield self._records[identifier]

    # --- names ------------------------------------------------------------------------------------

    def reserve(self, name: str, identifier: ContainerId) -> None:
        """Reserve a name for a container.

        Raises ContainerNameTaken if another container holds it.
        """
        holder = self._names.get(name)
        if holder is not None and holder != identifier:
            raise ContainerNameTaken(name, holder)
        self._names[name] = identifier

    def release(self, name: str) -> None:
        """Free a name, whichever container holds it; do nothing if it is free."""
        self._names.pop(name, None)

    def list_claimed_snapshots(self) -> "set[str]":
        """Return the snapshots that gc must keep. May be called from any thread.

        These are the containers' snapshots, including those of containers being created, and the
        layers of image mounts.
        """
        records = list(self._records.values())
        chains = {
            point.chain_id for container in records for point in container.mounts if point.chain_id
        }
        return chains.union(self._names.values())

    def is_taken(self, name: str) -> bool:
        """Return whether a container has this exact name, or has reserved it."""
        return name in self._names

    @contextmanager
    def reserve_name_or_undo(self, name: str, identifier: ContainerId) -> Iterator[None]:
        """Reserve a name, and free it again if the block fails.

        Raises ContainerNameTaken if another container holds the name.
        """
        self.reserve(name, identifier)
        try:
            yield
        except BaseException:
            self.release(name)
            raise

    @contextmanager
    def track_pending(self, container: Container) -> Iterator[None]:
        """Count a container among its image's users while it is being created."""
        self._pending[container.id] = container
        try:
            yield
        finally:
            del self._pending[container.id]

    # --- queries for other components -------------------------------------------------------------

    def map_volume_users(self) -> VolumeUsers:
        """Map each volume's name to the ids of the containers that mount it, running or not."""
        users: dict[str, list[str]] = {}
        for container in filter(_get_mounts, self._records.values()):
            names = {mount.name for mount in container.mounts if mount.type == "volume"}
            for name in names - {""}:
                users.setdefault(name, []).append(container.id)
        return users

    def find_name(self, container_id: str) -> str:
        """Return the container's name without its slash; "" if there is no such container."""
        container = self.find(container_id)
        return container.name if container else ""

    def list_counterparts(self, identifier: ContainerId) -> Containers:
        """Return the hidden containers that are to replace this one, or that it has replaced."""
        return [
            container
            for container in self.list_hidden()
            if container.replacement_state.other == identifier
        ]

    def find_stop_first_successor(self, identifier: ContainerId) -> Container | None:
        """Return the successor for which this container has to stay stopped, if there is one."""
        hidden = self.list_counterparts(identifier)
        return next(
            (
                container
                for container in hidden
                if container.replacement_state.role == ROLE_STOP_FIRST
            ),
            None,
        )

    def list_with_links(self) -> Containers:
        """Return the containers that have links to others."""
        return [container for container in self._records.values() if container.links]

    def list_image_users(self, image_id: str) -> Containers:
        """Return the containers that use or mount the image, oldest first.

        Containers being created from the image are included.
        """
        user_ids = self._map_image_users().get(image_id, ())
        users = {
            pending.id: pending
            for pending in self._pending.values()
            if pending.image_id == image_id
        }
        users |= {identifier: self._records[identifier] for identifier in user_ids}
        return sorted(users.values(), key=_get_created_ns)

    def list_images(self) -> set[str]:
        """Return the ids of the images that containers were created from or mount."""
        return set(self._map_image_users())

    def _map_image_users(self) -> dict[str, set[ContainerId]]:
        """Return the cached map from image id to the ids of containers that use or mount it."""
        if self._image_users is None:
            self._image_users = {}
            for container in self._records.values():
                for image in {
                    container.image_id,
                    *(point.image_id for point in container.mounts),
                } - {""}:
                    self._image_users.setdefault(image, set()).add(container.id)
        return self._image_users

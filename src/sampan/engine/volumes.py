"""Volumes as clients see them: create, inspect, list, remove, prune; with events and in-use checks.

The data and documents belong to `volumes.store.VolumeStore`; `VolumeUsers` reports which containers
use a volume. A volume can't be removed if a container references it (running or not), or if its
container is being created (`hold`). Any other volume can be removed, whatever it contains.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Protocol, Unpack

import msgspec
from msgspec import field

from sampan.engine.events import EventLog
from sampan.engine.trash.rules import VOLUME
from sampan.engine.trash.store import Trash, plan_entry
from sampan.errors import Conflict
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.ids import random_id
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.volumes.drivers import DRIVERS
from sampan.volumes.model import LocalVolume, NoSuchVolume, check_name
from sampan.volumes.store import VolumeSettings, VolumeStore
from sampan.wire.filters import Filters
from sampan.wire.volumes import VolumeCreate, VolumeList, VolumesPruned, VolumeUsage, VolumeView

LIST_FILTERS = ("dangling", "driver", "label", "label!", "name")
PRUNE_FILTERS = ("label", "label!", "all")


class VolumeInUse(Conflict):
    def __init__(self, name: str, containers: Sequence[str]) -> None:
        super().__init__(f"remove {name}: volume is in use - [{', '.join(containers)}]")


class VolumeUsers(Protocol):
    """Knows which containers mount a volume; called on the event loop."""

    def map_volume_users(self) -> Mapping[str, list[str]]:
        """Map each volume's name to the containers that mount it, running or not."""


class Volumes(BaseComponent, kw_only=True):
    """The use cases of `docker volume`."""

    store: VolumeStore
    users: VolumeUsers
    events: EventLog
    workers: Workers
    trash: Trash | None = None
    list_job_volumes: Callable[[], AbstractSet[str]] = frozenset  # names of volumes; blocks
    _hold_counts: Counter[str] = field(default_factory=Counter)
    _locks: KeyedLocks = field(default_factory=KeyedLocks)

    @contextmanager
    def hold(self, name: str) -> Iterator[None]:
        """Keep a volume from being removed, for example while its container is being created."""
        self._hold_counts[name] += 1
        try:
            yield
        finally:
            self._hold_counts[name] -= 1
            if not self._hold_counts[name]:
                del self._hold_counts[name]

    async def create(self, request: VolumeCreate) -> VolumeView:
        """Create a volume and publish `create`, or return the existing volume of that name."""
        options = request.DriverOpts
        labels = request.Labels
        return make_volume_view(
            await self.ensure(request.Name, driver=request.Driver, options=options, labels=labels)
        )

    async def ensure(self, name: str | None, **settings: Unpack[VolumeSettings]) -> LocalVolume:
        """Return the named volume, created if needed; without a name a new anonymous one.

        Publishes `create` for a new volume. An anonymous volume is removed with the container
        `owner`, even if that is never committed.
        """
        async with self._locks.hold(name) if name else nullcontext():  # no removal is underway
            volume, is_new = await self.workers.run(self.store.create, name, **settings)
        if is_new:
            self.events.publish("volume", "create", volume.name, {"driver": volume.driver})
        return volume

    async def inspect(self, name: str) -> VolumeView:
        return make_volume_view(await self.workers.run(self.store.get, name))

    async def list(self, filters: Filters) -> VolumeList:
        """Return the volumes that match the filters. Rejects keys outside LIST_FILTERS."""
        filters.check_keys(LIST_FILTERS)
        volumes = await self.workers.run(self.store.list)
        used = self.users.map_volume_users()
        return VolumeList(
            Volumes=[
                make_volume_view(volume)
                for volume in volumes
                if _matches_filters(volume, filters, used)
            ]
        )

    async def list_usage(self) -> Sequence[VolumeView]:
        """Return all volumes with their size and number of users, for `system df`."""
        used = self.users.map_volume_users()
        usages = []
        for volume in await self.workers.run(self.store.list):
            size_bytes = await self.workers.run(self.store.measure_usage_bytes, volume)
            usage = VolumeUsage(RefCount=len(used.get(volume.name, [])), Size=size_bytes)
            usages.append(make_volume_view(volume, usage))
        return usages

    async def remove(self, name: str, *, force: bool = False) -> None:
        """Move a volume to the trash or delete it, and publish `destroy`.

        Raises NoSuchVolume (unless `force`) and VolumeInUse (even with `force`).
        """
        async with self._locks.hold(name):
            volume = await self.workers.run(self.store.find, name)
            if volume is None:
                if force:
                    return
                raise NoSuchVolume(name)
            containers = self.users.map_volume_users().get(name, [])
            if containers or name in self._hold_counts:
                raise VolumeInUse(name, containers)
            await self._discard(volume)
        self.events.publish("volume", "destroy", name, {"driver": volume.driver})

    async def _discard(self, volume: LocalVolume) -> None:
        """Move a volume to the trash, or delete it if the trash doesn't take it."""
        entry = plan_entry(VOLUME, random_id(), volume, volume.labels, anonymous=volume.anonymous)
        if self.trash is None or entry is None:
            await self.workers.run(self.store.remove, volume.name)
            return
        async with self.trash.receiving(
            {entry: msgspec.json.encode(volume, enc_hook=str)}
        ) as accepted:
            trash_path = self.trash.locate(entry) if accepted else None
            if not await self.workers.run(self.store.remove, volume.name, trash_path):
                accepted.clear()

    async def adopt(self, volume: LocalVolume, directory: Path) -> None:
        """Turn a directory with `_data` into a volume, and publish `create`. Raises Conflict."""
        async with self._locks.hold(volume.name):
            await self.workers.run(self.store.adopt, volume, directory)
        self.events.publish("volume", "create", volume.name, {"driver": volume.driver})

    async def get_settled(self, name: str) -> LocalVolume:
        """Return a volume, after a removal or rename that is underway. Raises NoSuchVolume."""
        async with self._locks.hold(name):
            return await self.workers.run(self.store.get, name)

    async def rename(self, name: str, new_name: str, *, is_replaced: bool = False) -> None:
        """Rename an unused volume, and publish `rename`. Raises NoSuchVolume and Conflict.

        With `is_replaced`, the volume loses its labels, and stopped containers may reference it:
        they will use the volume that takes its name.
        """
        check_name(new_name)
        if name == new_name:
            raise Conflict(f"a volume {new_name} exists")
        async with self._locks.hold(min(name, new_name)), self._locks.hold(max(name, new_name)):
            volume = await self.workers.run(self.store.get, name)
            users = [] if is_replaced else self.users.map_volume_users().get(name, [])
            if users or name in self._hold_counts:
                raise Conflict(f"rename {name}: volume is in use - [{', '.join(users)}]")
            await self.workers.run(self.store.rename, name, new_name, keeps_labels=not is_replaced)
        self.events.publish(
            "volume", "rename", new_name, {"driver": volume.driver, "oldName": name}
        )

    async def clear_owner(self, names: Sequence[str]) -> None:
        """Let anonymous volumes outlive the container that they were created for."""
        if names:
            await self.workers.run(self.store.clear_owner, names)

    async def list_prunable(
        self, filters: Filters, ignored_users: AbstractSet[str] = frozenset()
    ) -> Sequence[LocalVolume]:
        """Return the volumes that only containers in `ignored_users` use: anonymous ones, or `all`.

        Volumes of jobs are excluded. So are volumes with options: their data is stored elsewhere,
        and a container that used the name again would silently get an empty local directory.
        """
        filters.check_keys(PRUNE_FILTERS)
        include_named = filters.get_boolean("all")
        job_volumes = await self.workers.run(self.list_job_volumes)
        used = self.users.map_volume_users()
        return [
            volume
            for volume in await self.workers.run(self.store.list)
            if set(used.get(volume.name, ())) <= ignored_users and volume.name not in job_volumes
            if not volume.options and (volume.anonymous or include_named)
            if filters.match_labels(volume.labels) and filters.match_negated_labels(volume.labels)
        ]

    async def prune(self, filters: Filters) -> VolumesPruned:
        """Remove unused volumes (anonymous ones, or `all`); return their names and total size.

        `list_prunable` selects them; a volume that has come into use is skipped. Publishes `prune`.
        """
        removed = []
        reclaimed = 0
        # Measure first: the trash protects the last burst of removals from eviction, and pauses
        # between removals would split the burst.
        prunable = await self.list_prunable(filters)
        sizes = await self.workers.run(lambda: list(map(self.store.measure_usage_bytes, prunable)))
        for volume, size_bytes in zip(prunable, sizes, strict=True):
            with suppress(VolumeInUse):  # by a container that was created meanwhile
                await self.remove(volume.name, force=True)
                removed.append(volume.name)
                reclaimed += size_bytes
        self.events.publish("volume", "prune", "", {"reclaimed": str(reclaimed)})
        return VolumesPruned(VolumesDeleted=removed, SpaceReclaimed=reclaimed)

    @staticmethod
    def list_drivers() -> Sequence[str]:
        return DRIVERS


def make_volume_view(volume: LocalVolume, usage: VolumeUsage | None = None) -> VolumeView:
    """Return the API view, with the time in whole seconds and None for empty labels or options."""
    return VolumeView(
        CreatedAt=gotime.format_ns(volume.created_ns // NANOS * NANOS),
        Driver=volume.driver,
        Labels=dict(volume.labels) or None,
        Mountpoint=str(volume.mountpoint),
        Name=volume.name,
        Options=dict(volume.options) or None,
        UsageData=usage,
    )


def _matches_filters(volume: LocalVolume, filters: Filters, used: Mapping[str, list[str]]) -> bool:
    if "dangling" in filters and filters.get_boolean("dangling") != (volume.name not in used):
        return False
    return (
        filters.match_pattern("name", volume.name)
        and filters.match_exact("driver", volume.driver)
        and filters.match_labels(volume.labels)
        and filters.match_negated_labels(volume.labels)
    )

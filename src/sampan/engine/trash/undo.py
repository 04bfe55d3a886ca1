"""The use cases of `undo` and `trash`: list, restore, empty.

Networks are restored first, then volumes, then containers. Each object has its own commit point, so
repeating the request finishes an interrupted restoration. All names are checked beforehand. A
container is restored in the stopped state, together with its missing image, volumes and networks.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack
from operator import attrgetter
from pathlib import Path

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers import record, transitions
from sampan.engine.containers.create.names import check_name
from sampan.engine.containers.kinds import HIDDEN_BY_UPDATE
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.engine.networks import LocalNetworks
from sampan.engine.trash import rules
from sampan.engine.trash.name_conflicts import NameConflictResolver
from sampan.engine.trash.rules import CONTAINER, NETWORK, VOLUME, TrashEntry
from sampan.engine.trash.store import Trash
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.go import gotime
from sampan.lib.ids import shorten_id
from sampan.network.model import LocalNetwork
from sampan.volumes.model import LocalVolume
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkView
from sampan.wire.trash import TrashItem, TrashReport

_RESTORE_ORDER = (NETWORK, VOLUME, CONTAINER)
_PROJECT_LABEL = f"{COMPOSE_PREFIX}project"


class RestoreNameConflict(Conflict):
    def __init__(self, entry: TrashEntry, name: str) -> None:
        other = "" if entry.kind == NETWORK else ", or --replace to move that one aside"
        super().__init__(
            f"nothing was restored: there is another {entry.kind} named {name}",
            hint=f"use `sampan trash restore {shorten_id(entry.id)}` with --as NAME{other}",
        )


class TrashService(ContainerOperation, kw_only=True):
    trash: Trash
    volumes: Volumes
    networks: LocalNetworks
    # Includes swarm networks.
    list_all_networks: Callable[[Filters], Awaitable[Sequence[NetworkView]]]
    name_conflicts: NameConflictResolver
    sweeper: TrashSweeper
    scrub: Callable[[], bool]  # scrubs deleted records from the database; blocks
    list_unscheduled: Callable[[], list[str]]  # the projects whose jobs were removed; blocks
    _restore_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def recover(self) -> None:
        """Drop the entries of networks that still exist after a crash. Call at startup."""
        existing = {
            network.name: _make_network_key(network)
            for network in await self.networks.service.list()
        }
        stale = [
            entry
            for entry in self.trash.list_entries()
            if entry.kind == NETWORK and entry.name in existing
            if existing[entry.name] == _make_network_key(await self._read_record(entry))
        ]
        await self.workers.run(self.trash.drop_entries, stale)

    async def describe(self) -> TrashReport:
        """Return the entries with their sizes, newest first; also delete unneeded pruned images."""
        return await self.workers.run(self._describe, self.trash.list_entries()[::-1])

    def _describe(self, entries: Sequence[TrashEntry]) -> TrashReport:
        """Delete unneeded pruned images, then report the entries and warn of oversized ones."""
        self.sweeper.sweep_images()
        sizes = self.trash.measure(entries)
        max_bytes = self.trash.measure_max_bytes()
        own_sizes = self.trash.measure_own(entries)
        warnings = [
            f"{entry.kind} {entry.name} is larger than the trash: it is kept until space is needed"
            for entry in entries
            if own_sizes[entry.id] > max_bytes
        ]
        log_sizes = self.trash.logs.measure()
        return TrashReport(
            Items=[_make_item(entry, sizes[entry.id]) for entry in entries],
            Warnings=warnings,
            LogCount=len(log_sizes),
            LogSize=sum(log_sizes.values()),
        )

    async def empty(self, references: Sequence[str]) -> TrashReport:
        """Permanently delete the named entries, or all entries and logs; scrub the database.

        Warns in the report if scrubbing fails. Raises NotFound, or InvalidArgument for an ambiguous
        name.
        """
        entries = [self._get(reference) for reference in references] or self.trash.list_entries()
        report = await self.workers.run(self._describe, entries)
        logs = self.trash.logs
        identifiers = [item.id for item in (entries if references else logs.list_logs())]
        await self.workers.run(logs.delete, identifiers)
        await self.workers.run(self.sweeper.delete, entries, "emptied")
        warning = "the database's log may still have the settings of removed containers: try again"
        is_scrubbed = await self.workers.run(self.scrub)
        return TrashReport(
            Items=report.Items,
            LogSize=0 if references else report.LogSize,
            Warnings=[] if is_scrubbed else [warning],
        )

    async def undo(self) -> TrashReport:
        """Restore everything that the last command removed. Raises NotFound and
        RestoreNameConflict.

        Objects that have taken the names are moved aside only after Compose's `down -v` and `up`.
        """
        async with self._restore_lock:
            if not (entries := rules.list_last_command(self.trash.list_entries())):
                reason = "is empty" if self.trash.limits.keep_ns else "is turned off"
                reason = "has only replaced containers" if self.trash.list_ids() else reason
                raise NotFound(f"nothing to undo: the trash {reason}")
            entries = [entry for entry in entries if not await self._is_update_leftover(entry)]
            return await self._restore(
                entries, "", replacing=await self._was_recreated_by_compose(entries)
            )

    async def restore(
        self, references: Sequence[str], new_name: str, *, replacing: bool = False
    ) -> TrashReport:
        """Restore the named entries; a single one may get a new name.

        With `replacing`, objects that have taken the names are moved aside. Raises InvalidArgument,
        NotFound and RestoreNameConflict.
        """
        if not references or (new_name and (replacing or len(references) > 1)):
            raise InvalidArgument(
                "specify the trash entries to restore; --as takes exactly one entry and "
                "can't be combined with --replace"
            )
        async with self._restore_lock:
            return await self._restore(
                list(map(self._get, references)), new_name, replacing=replacing
            )

    async def _is_update_leftover(self, entry: TrashEntry) -> bool:
        """Return whether the entry is an update's hidden container from an earlier version."""
        removed = await self._read_record(entry)
        return isinstance(removed, Container) and removed.kind is HIDDEN_BY_UPDATE

    async def _was_recreated_by_compose(self, entries: Sequence[TrashEntry]) -> bool:
        """Return whether volumes were removed, and only their Compose project has taken names."""
        for entry in entries:
            if (labels := await self._find_conflict_labels(entry, entry.name)) is not None:
                removed = await self._read_record(entry)
                removed_labels = (
                    removed.control_labels if isinstance(removed, Container) else removed.labels
                )
                if _PROJECT_LABEL not in removed_labels or removed_labels[
                    _PROJECT_LABEL
                ] != labels.get(_PROJECT_LABEL):
                    return False
        return any(entry.kind == VOLUME for entry in entries)

    def _get(self, reference: str) -> TrashEntry:
        """Return the newest entry with this name, or the entry with this ID prefix.

        Raises NotFound, or InvalidArgument if the reference is ambiguous.
        """
        entries = self.trash.list_entries()
        matches = list({entry.kind: entry for entry in entries if entry.name == reference}.values())
        matches = matches or [
            entry for entry in entries if reference and entry.id.startswith(reference)
        ]
        if not matches:
            raise NotFound(f"{reference} is not in the trash")
        if len(matches) > 1:
            choices = ", ".join(f"{entry.kind} {shorten_id(entry.id)}" for entry in matches[:5])
            raise InvalidArgument(f"{reference} is ambiguous", hint=f"use an id: {choices}")
        return matches[0]

    async def _restore(
        self, requested: Sequence[TrashEntry], new_name: str, *, replacing: bool
    ) -> TrashReport:
        """Restore entries with their missing volumes and networks.

        If a name is taken, moves its holder aside with `replacing`, and otherwise raises
        RestoreNameConflict. Only the newest entry of each kind and name is restored. The report
        also lists the restored containers that are running, and the projects whose jobs were
        removed.
        """
        # Among entries with the same name, keep the newest.
        requested = list({(entry.kind, entry.name): entry for entry in requested}.values())
        names = {entry.id: new_name or entry.name for entry in requested}
        report = TrashReport(Items=[], Warnings=[])
        with ExitStack() as stack:
            entries = stack.enter_context(self.trash.reserving(requested))
            conflicting = [
                candidate
                for candidate in entries
                if await self._find_conflict_labels(candidate, names[candidate.id]) is not None
            ]
            if conflicting and not replacing:
                # Report a volume first.
                first = min(conflicting, key=lambda entry: entry.kind != VOLUME)
                raise RestoreNameConflict(first, names[first.id])
            for entry in [entry for entry in entries if entry.kind == CONTAINER]:
                missing = await self._list_missing_dependencies(entry, entries)
                entries = [*entries, *stack.enter_context(self.trash.reserving(missing))]
            entries.sort(key=lambda entry: (_RESTORE_ORDER.index(entry.kind), entry.created_ns))
            async with self.name_conflicts.moving_aside(conflicting, report.Warnings):
                for entry in entries:
                    name = names.get(entry.id, entry.name)
                    report.Warnings.extend(await self._restore_entry(entry, name))
                    report.Items.append(_make_item(replace(entry, name=name), 0))
        restored = [container for container in self.registry.list() if container.id in names]
        unscheduled = await self.workers.run(self.list_unscheduled)
        for container in restored:
            project = container.control_labels.get(_PROJECT_LABEL)
            if container.state.running:
                report.Running.append(container.name)
            elif project and project in unscheduled and project not in report.Projects:
                report.Projects.append(project)
        return report

    async def _find_conflict_labels(self, entry: TrashEntry, name: str) -> Mapping[str, str] | None:
        """Return the labels of the object that holds `name`, or None if the name is free.

        An equivalent local network is no conflict. A swarm network or a reserved name yields {}.
        """
        if entry.kind == CONTAINER:
            if not self.registry.is_taken(check_name(name)):
                return None
            return container.control_labels if (container := self.registry.find(f"/{name}")) else {}
        if entry.kind == VOLUME:
            volume = await self.workers.run(self.volumes.store.find, name)
            return volume.labels if volume else None
        if (other := await self._find_network(name)) is None:
            return {} if await self._has_network(name) else None
        # A network has no data, so an equivalent one is no conflict.
        is_equivalent = _make_network_key(other) == _make_network_key(
            await self._read_record(entry)
        )
        return None if is_equivalent else other.labels

    async def _list_missing_dependencies(
        self, entry: TrashEntry, restoring: Sequence[TrashEntry]
    ) -> list[TrashEntry]:
        """Return the entries of a container's volumes and networks that don't exist.

        Skips names in `restoring`. Among entries of one name, picks the one removed closest in time
        to the container.
        """
        container = record.decode(await self.workers.run(self.trash.read_record, entry))
        missing = {
            (NETWORK, network)
            for network in container.networks
            if not await self._has_network(network)
        }
        for name in _list_volumes(container):
            if await self.workers.run(self.volumes.store.find, name) is None:
                missing.add((VOLUME, name))
        missing -= {(candidate.kind, candidate.name) for candidate in restoring}
        candidates = [
            candidate
            for candidate in self.trash.list_entries()
            if (candidate.kind, candidate.name) in missing
        ]
        candidates.sort(
            key=lambda candidate: -abs(candidate.removed_ns - entry.removed_ns)
        )  # the nearest wins
        return list(
            {(candidate.kind, candidate.name): candidate for candidate in candidates}.values()
        )

    async def _restore_entry(self, entry: TrashEntry, name: str) -> list[str]:
        """Restore one object and delete its entry; return warnings.

        A container's pruned images are restored too. A network that exists is left unchanged.
        """
        removed = await self._read_record(entry)
        warnings = list[str]()
        if isinstance(removed, Container):
            await self.workers.run(self.sweeper.restore_images, entry)
            return await self._restore_container(entry, removed, check_name(name))
        if isinstance(removed, LocalVolume):
            await self.volumes.adopt(replace(removed, name=name), self.trash.locate(entry))
        elif not await self._has_network(name):
            warnings += await self.networks.recreate(removed, name)
        await self.workers.run(self.trash.drop_entries, [entry])
        return warnings

    async def _restore_container(
        self, entry: TrashEntry, removed: Container, name: str
    ) -> list[str]:
        """Register the container again, drop its entry and publish `create`; return warnings.

        Missing volumes are recreated empty.
        """
        warnings = []
        with ExitStack() as stack:
            for volume in _list_volumes(removed):
                stack.enter_context(self.volumes.hold(volume))
                if await self.workers.run(self.volumes.store.find, volume) is None:
                    await self.volumes.ensure(volume)
                    warnings.append(
                        f"volume {volume} of {name} no longer existed, and is now empty"
                    )
            container = await self._adapt_record(transitions.set_name(removed, name))
            async with self.registry.lock(removed.id):  # wait for its removal, block the next
                home = self.paths.container_dir(removed.id)
                await self.workers.run(home.mkdir, exist_ok=True, mode=0o710)
                with self.registry.reserve_name_or_undo(name, removed.id):
                    await self.registry.add(container)
                await self.workers.run(self.trash.drop_entries, [entry])
        self.publish(container, "create")
        return warnings

    async def _adapt_record(self, removed: Container) -> Container:
        """Return a removed container's record with current paths, networks and links.

        Also clears its removing and dead flags and its replacement state.
        """
        networks = dict(removed.networks)
        for name, membership in removed.networks.items():
            if membership.network_id and (network := await self._find_network(name)):
                networks[name] = replace(membership, network_id=network.id)
        mounts = tuple(
            replace(point, source=str(self.volumes.store.mountpoint(point.name)))
            if point.type == "volume"
            else point
            for point in removed.mounts
        )
        return replace(
            removed,
            state=replace(removed.state, removing=False, dead=False),
            replacement=None,
            networks=networks,
            mounts=mounts,
            links=tuple(link for link in removed.links if link.container_id in self.registry),
            log_path=removed.log_path and str(self.paths.log(removed.id)),
        )

    async def _find_network(self, name: str) -> LocalNetwork | None:
        """Return the local network with exactly this name, or None."""
        return next(
            (network for network in await self.networks.service.list() if network.name == name),
            None,
        )

    async def _has_network(self, name: str) -> bool:
        """Return whether a local or swarm network has this name."""
        swarm_networks = await self.list_all_networks(Filters({"scope": ("swarm",)}))
        return any(network.Name == name for network in swarm_networks) or bool(
            await self._find_network(name)
        )

    async def _read_record(self, entry: TrashEntry) -> Container | LocalVolume | LocalNetwork:
        """Read and decode the record of an entry's removed object. Raises NotFound."""
        body = await self.workers.run(self.trash.read_record, entry)
        if entry.kind == VOLUME:
            return msgspec.json.decode(
                body, type=LocalVolume, dec_hook=lambda _, hook_type: Path(hook_type)
            )
        if entry.kind == NETWORK:
            return msgspec.json.decode(body, type=LocalNetwork)
        return record.decode(body)


def _make_network_key(network: object) -> tuple[object, ...]:
    """Return the settings that equivalent networks share: driver, internal, labels, options."""
    return attrgetter("driver", "internal", "labels", "options")(network)


def _list_volumes(container: Container) -> list[str]:
    return [point.name for point in container.mounts if point.type == "volume" and point.name]


def _make_item(entry: TrashEntry, size_bytes: int) -> TrashItem:
    removed = gotime.format_ns(entry.removed_ns)
    return TrashItem(
        Id=entry.id, Type=entry.kind, Name=entry.name, Removed=removed, Size=size_bytes
    )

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

from sampan.engine.containers import record
from sampan.engine.containers.create.names import check_name
from sampan.engine.containers.kinds import HALF
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.networks import LocalNetworks
from sampan.engine.trash import rules
from sampan.engine.trash.name_conflicts import Namesakes
from sampan.engine.trash.rules import CONTAINER, NETWORK, VOLUME, TrashEntry
from sampan.engine.trash.store import Trash
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.go import gotime
from sampan.lib.ids import short
from sampan.lib.labels import COMPOSE
from sampan.network.model import LocalNetwork
from sampan.volumes.model import LocalVolume
from sampan.wire.filters import Filters
from sampan.wire.networks import NetworkView
from sampan.wire.trash import TrashItem, TrashReport

_ORDER = (NETWORK, VOLUME, CONTAINER)
_PROJECT = f"{COMPOSE}project"


class NameTakenAgain(Conflict):
    def __init__(self, entry: TrashEntry, name: str) -> None:
        other = "" if entry.kind == NETWORK else ", or --replace to move that one aside"
        super().__init__(
            f"nothing was restored: there is another {entry.kind} named {name}",
            hint=f"use `sampan trash restore {short(entry.id)}` with --as NAME{other}",
        )


class TrashVerbs(ContainerVerb, kw_only=True):
    trash: Trash
    volumes: Volumes
    networks: LocalNetworks
    # Includes swarm networks.
    list_all_networks: Callable[[Filters], Awaitable[Sequence[NetworkView]]]
    namesakes: Namesakes
    sweeper: TrashSweeper
    scrub: Callable[[], bool]  # scrubs deleted records from the database; blocks
    list_unscheduled: Callable[[], list[str]]  # the projects whose jobs were removed; blocks
    _restoring: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def settle(self) -> None:
        """Drop the entries of networks that still exist after a crash. Call at startup."""
        present = {
            network.name: _describe_use(network) for network in await self.networks.service.list()
        }
        stale = [
            entry
            for entry in self.trash.list_entries()
            if entry.kind == NETWORK and entry.name in present
            if present[entry.name] == _describe_use(await self._read(entry))
        ]
        await self.workers.run(self.trash.forget, stale)

    async def describe(self) -> TrashReport:
        """Return the entries with their sizes, newest first; also delete unneeded pruned images."""
        return await self.workers.run(self._describe, self.trash.list_entries()[::-1])

    def _describe(self, entries: Sequence[TrashEntry]) -> TrashReport:
        self.sweeper.review_images()
        sizes = self.trash.measure(entries)
        max_bytes = self.trash.measure_max_bytes()
        own = self.trash.measure_own(entries)
        warnings = [
            f"{entry.kind} {entry.name} is larger than the trash: it is kept until space is needed"
            for entry in entries
            if own[entry.id] > max_bytes
        ]
        return TrashReport(
            Items=[_view(entry, sizes[entry.id]) for entry in entries], Warnings=warnings
        )

    async def empty(self, texts: Sequence[str]) -> TrashReport:
        """Permanently delete the named entries, or all entries, and scrub the database.

        Warns in the report if scrubbing fails. Raises NotFound, or InvalidArgument for an ambiguous
        name.
        """
        entries = [self._get(text) for text in texts] or self.trash.list_entries()
        report = await self.workers.run(self._describe, entries)
        await self.workers.run(self.sweeper.delete, entries, "emptied")
        warning = "the database's log may still have the settings of removed containers: try again"
        is_scrubbed = await self.workers.run(self.scrub)
        return TrashReport(Items=report.Items, Warnings=[] if is_scrubbed else [warning])

    async def undo(self) -> TrashReport:
        """Restore everything that the last command removed. Raises NotFound and NameTakenAgain.

        Objects that have taken the names are moved aside only after Compose's `down -v` and `up`.
        """
        async with self._restoring:
            if not (entries := rules.list_last_command(self.trash.list_entries())):
                why = "is empty" if self.trash.limits.keep_ns else "is turned off"
                why = "has only replaced containers" if self.trash.claimed() else why
                raise NotFound(f"nothing to undo: the trash {why}")
            entries = [entry for entry in entries if not await self._is_half(entry)]
            return await self._restore(entries, "", replacing=await self._is_up_again(entries))

    async def restore(
        self, texts: Sequence[str], new_name: str, *, replacing: bool = False
    ) -> TrashReport:
        """Restore the named entries; a single one may get a new name.

        With `replacing`, objects that have taken the names are moved aside. Raises InvalidArgument,
        NotFound and NameTakenAgain.
        """
        if not texts or (new_name and (replacing or len(texts) > 1)):
            raise InvalidArgument(
                "specify the trash entries to restore; --as takes exactly one entry and "
                "can't be combined with --replace"
            )
        async with self._restoring:
            return await self._restore(list(map(self._get, texts)), new_name, replacing=replacing)

    async def _is_half(self, entry: TrashEntry) -> bool:
        """Return whether the entry is an update's hidden container from an earlier version."""
        was = await self._read(entry)
        return isinstance(was, Container) and was.kind is HALF

    async def _is_up_again(self, entries: Sequence[TrashEntry]) -> bool:
        """Return whether volumes were removed, and only their Compose project has taken names."""
        for entry in entries:
            if (labels := await self._find_namesake(entry, entry.name)) is not None:
                was = await self._read(entry)
                own = was.own_labels if isinstance(was, Container) else was.labels
                if _PROJECT not in own or own[_PROJECT] != labels.get(_PROJECT):
                    return False
        return any(entry.kind == VOLUME for entry in entries)

    def _get(self, text: str) -> TrashEntry:
        """Return the newest entry with this name, or the entry with this ID prefix.

        Raises NotFound, or InvalidArgument if the reference is ambiguous.
        """
        entries = self.trash.list_entries()
        matches = list({entry.kind: entry for entry in entries if entry.name == text}.values())
        matches = matches or [entry for entry in entries if text and entry.id.startswith(text)]
        if not matches:
            raise NotFound(f"{text} is not in the trash")
        if len(matches) > 1:
            choices = ", ".join(f"{entry.kind} {short(entry.id)}" for entry in matches[:5])
            raise InvalidArgument(f"{text} is ambiguous", hint=f"use an id: {choices}")
        return matches[0]

    async def _restore(
        self, asked: Sequence[TrashEntry], new_name: str, *, replacing: bool
    ) -> TrashReport:
        """Restore entries with their missing volumes and networks. Raises NameTakenAgain."""
        # Among entries with the same name, keep the newest.
        asked = list({(entry.kind, entry.name): entry for entry in asked}.values())
        names = {entry.id: new_name or entry.name for entry in asked}
        report = TrashReport(Items=[], Warnings=[])
        with ExitStack() as held:
            entries = held.enter_context(self.trash.taking(asked))
            taken = [e for e in entries if await self._find_namesake(e, names[e.id]) is not None]
            if taken and not replacing:
                first = min(taken, key=lambda entry: entry.kind != VOLUME)  # report a volume first
                raise NameTakenAgain(first, names[first.id])
            for entry in [entry for entry in entries if entry.kind == CONTAINER]:
                lacking = await self._list_lacking(entry, entries)
                entries = [*entries, *held.enter_context(self.trash.taking(lacking))]
            entries.sort(key=lambda entry: (_ORDER.index(entry.kind), entry.created_ns))
            async with self.namesakes.moving_aside(taken, report.Warnings):
                for entry in entries:
                    name = names.get(entry.id, entry.name)
                    report.Warnings.extend(await self._restore_entry(entry, name))
                    report.Items.append(_view(replace(entry, name=name), 0))
        restored = [container for container in self.registry.list() if container.id in names]
        unscheduled = await self.workers.run(self.list_unscheduled)
        for container in restored:
            project = container.own_labels.get(_PROJECT)
            if container.state.running:
                report.Running.append(container.name)
            elif project and project in unscheduled and project not in report.Projects:
                report.Projects.append(project)
        return report

    async def _find_namesake(self, entry: TrashEntry, name: str) -> Mapping[str, str] | None:
        """Return the labels of the object that holds `name`, or None if the name is free."""
        if entry.kind == CONTAINER:
            if not self.registry.is_taken(check_name(name)):
                return None
            return container.own_labels if (container := self.registry.find(f"/{name}")) else {}
        if entry.kind == VOLUME:
            volume = await self.workers.run(self.volumes.store.find, name)
            return volume.labels if volume else None
        if (other := await self._find_network(name)) is None:
            return {} if await self._has_network(name) else None
        # A network has no data, so an equivalent one is no conflict.
        is_alike = _describe_use(other) == _describe_use(await self._read(entry))
        return None if is_alike else other.labels

    async def _list_lacking(
        self, entry: TrashEntry, coming: Sequence[TrashEntry]
    ) -> list[TrashEntry]:
        """Return the entries of a container's volumes and networks that don't exist."""
        container = record.decode(await self.workers.run(self.trash.read_record, entry))
        lacking = {
            (NETWORK, network)
            for network in container.networks
            if not await self._has_network(network)
        }
        for name in _list_volumes(container):
            if await self.workers.run(self.volumes.store.find, name) is None:
                lacking.add((VOLUME, name))
        lacking -= {(candidate.kind, candidate.name) for candidate in coming}
        candidates = [
            candidate
            for candidate in self.trash.list_entries()
            if (candidate.kind, candidate.name) in lacking
        ]
        candidates.sort(
            key=lambda candidate: -abs(candidate.removed_ns - entry.removed_ns)
        )  # the nearest wins
        return list(
            {(candidate.kind, candidate.name): candidate for candidate in candidates}.values()
        )

    async def _restore_entry(self, entry: TrashEntry, name: str) -> list[str]:
        """Restore one object and delete its entry; return warnings."""
        was = await self._read(entry)
        warnings = list[str]()
        if isinstance(was, Container):
            await self.workers.run(self.sweeper.restore_images, entry)
            return await self._restore_container(entry, was, check_name(name))
        if isinstance(was, LocalVolume):
            await self.volumes.adopt(replace(was, name=name), self.trash.locate(entry))
        elif not await self._has_network(name):
            warnings += await self.networks.recreate(was, name)
        await self.workers.run(self.trash.forget, [entry])
        return warnings

    async def _restore_container(self, entry: TrashEntry, was: Container, name: str) -> list[str]:
        """Register the container again and drop its entry; return warnings.

        Missing volumes are recreated empty.
        """
        warnings = []
        with ExitStack() as held:
            for volume in _list_volumes(was):
                held.enter_context(self.volumes.held(volume))
                if await self.workers.run(self.volumes.store.find, volume) is None:
                    await self.volumes.ensure(volume)
                    warnings.append(
                        f"volume {volume} of {name} no longer existed, and is now empty"
                    )
            container = await self._adapt(record.set_name(was, name))
            async with self.registry.lock(was.id):  # wait for its removal, block the next
                home = self.paths.home(was.id)
                await self.workers.run(home.mkdir, exist_ok=True, mode=0o710)
                with self.registry.reserved(name, was.id):
                    await self.registry.add(container)
                await self.workers.run(self.trash.forget, [entry])
        self.publish(container, "create")
        return warnings

    async def _adapt(self, was: Container) -> Container:
        """Return a removed container's record with current paths, networks and links."""
        networks = dict(was.networks)
        for name, membership in was.networks.items():
            if membership.network_id and (network := await self._find_network(name)):
                networks[name] = replace(membership, network_id=network.id)
        mounts = tuple(
            replace(point, source=str(self.volumes.store.mountpoint(point.name)))
            if point.type == "volume"
            else point
            for point in was.mounts
        )
        return replace(
            was,
            state=replace(was.state, removing=False, dead=False),
            succession=None,
            networks=networks,
            mounts=mounts,
            links=tuple(link for link in was.links if link.container_id in self.registry),
            log_path=was.log_path and str(self.paths.log(was.id)),
        )

    async def _find_network(self, name: str) -> LocalNetwork | None:
        return next(
            (network for network in await self.networks.service.list() if network.name == name),
            None,
        )

    async def _has_network(self, name: str) -> bool:
        shared = await self.list_all_networks(Filters({"scope": ("swarm",)}))
        return any(network.Name == name for network in shared) or bool(
            await self._find_network(name)
        )

    async def _read(self, entry: TrashEntry) -> Container | LocalVolume | LocalNetwork:
        body = await self.workers.run(self.trash.read_record, entry)
        if entry.kind == VOLUME:
            return msgspec.json.decode(
                body, type=LocalVolume, dec_hook=lambda _, hook_type: Path(hook_type)
            )
        if entry.kind == NETWORK:
            return msgspec.json.decode(body, type=LocalNetwork)
        return record.decode(body)


def _describe_use(network: object) -> tuple[object, ...]:
    return attrgetter("driver", "internal", "labels", "options")(network)


def _list_volumes(container: Container) -> list[str]:
    return [point.name for point in container.mounts if point.type == "volume" and point.name]


def _view(entry: TrashEntry, size_bytes: int) -> TrashItem:
    removed = gotime.format_ns(entry.removed_ns)
    return TrashItem(
        Id=entry.id, Type=entry.kind, Name=entry.name, Removed=removed, Size=size_bytes
    )

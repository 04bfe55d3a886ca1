"""The use cases of `undo` and `trash`: list, restore, empty.

Networks come back first, then volumes, then containers; each has its own commit point, so a
restoration that was interrupted is finished by asking again. All names are checked beforehand.
A container comes back stopped, and brings along the volumes and networks that it lacks.
"""

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers import record
from sampan.engine.containers.create.names import check_name
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.networks import LocalNetworks
from sampan.engine.trash import rules
from sampan.engine.trash.rules import CONTAINER, NETWORK, VOLUME, TrashEntry
from sampan.engine.trash.store import Trash
from sampan.engine.volumes import Volumes
from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.lib.go import gotime
from sampan.lib.ids import short
from sampan.network.model import LocalNetwork
from sampan.volumes.model import LocalVolume
from sampan.wire.trash import TrashItem, TrashReport

_ORDER = (NETWORK, VOLUME, CONTAINER)


class NameTakenAgain(Conflict):
    def __init__(self, entry: TrashEntry, name: str) -> None:
        super().__init__(
            f"nothing was restored: there is another {entry.kind} named {name}",
            hint=f"choose a new name: sampan trash restore {short(entry.id)} --as NAME",
        )


class TrashVerbs(ContainerVerb, kw_only=True):
    trash: Trash
    volumes: Volumes
    networks: LocalNetworks
    _restoring: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def settle(self) -> None:
        """Drop the entries of networks that exist, as a crash leaves them. At start."""
        present = {one.name: _describe_use(one) for one in await self.networks.service.list()}
        stale = [
            entry
            for entry in self.trash.list_entries()
            if entry.kind == NETWORK and entry.name in present
            if present[entry.name] == _describe_use(await self._read_network(entry))
        ]
        await self.workers.run(self.trash.forget, stale)

    async def describe(self) -> TrashReport:
        """Return the entries with their sizes, newest first."""
        return await self.workers.run(self._describe, self.trash.list_entries()[::-1])

    def _describe(self, entries: Sequence[TrashEntry]) -> TrashReport:
        sizes, max_bytes = self.trash.measure(entries), self.trash.measure_max_bytes()
        warnings = [
            f"{entry.kind} {entry.name} is larger than the trash: it stays until space is needed"
            for entry in entries
            if sizes[entry.id] > max_bytes
        ]
        return TrashReport(Items=[_view(one, sizes[one.id]) for one in entries], Warnings=warnings)

    async def empty(self, texts: Sequence[str]) -> TrashReport:
        """Delete the named entries for good, or all. Raises NotFound."""
        entries = [self._get(text) for text in texts] or self.trash.list_entries()
        report = await self.workers.run(self._describe, entries)
        await self.workers.run(self.trash.delete, entries, "emptied")
        return TrashReport(Items=report.Items)

    async def undo(self) -> TrashReport:
        """Restore all that the last command removed. Raises NotFound and NameTakenAgain."""
        async with self._restoring:
            if not (entries := rules.list_last_command(self.trash.list_entries())):
                why = "is empty" if self.trash.limits.keep_ns else "is turned off"
                raise NotFound(f"nothing to undo: the trash {why}")
            return await self._restore(entries, "")

    async def restore(self, texts: Sequence[str], new_name: str) -> TrashReport:
        """Restore the named entries; a single one may get a new name."""
        if not texts or (new_name and len(texts) > 1):
            raise InvalidArgument("name one entry of the trash, or several without a new name")
        async with self._restoring:
            return await self._restore([self._get(text) for text in texts], new_name)

    def _get(self, text: str) -> TrashEntry:
        """Return the newest entry of this name, or the one whose id begins so."""
        entries = self.trash.list_entries()
        found = list({one.kind: one for one in entries if one.name == text}.values())
        found = found or [one for one in entries if text and one.id.startswith(text)]
        if not found:
            raise NotFound(f"{text} is not in the trash")
        if len(found) > 1:
            choices = ", ".join(f"{one.kind} {short(one.id)}" for one in found[:5])
            raise InvalidArgument(f"{text} is ambiguous", hint=f"use an id: {choices}")
        return found[0]

    async def _restore(self, asked: Sequence[TrashEntry], new_name: str) -> TrashReport:
        # of namesakes that one client removed, the newest
        asked = list({(entry.kind, entry.name): entry for entry in asked}.values())
        names = {entry.id: new_name or entry.name for entry in asked}
        report = TrashReport(Items=[], Warnings=[])
        with ExitStack() as held:
            entries = held.enter_context(self.trash.taking(asked))
            for entry in entries:
                await self._check_free(entry, names[entry.id])
            for entry in [one for one in entries if one.kind == CONTAINER]:
                lacking = await self._list_lacking(entry, entries)
                entries = [*entries, *held.enter_context(self.trash.taking(lacking))]
            for entry in sorted(entries, key=lambda one: (_ORDER.index(one.kind), one.created_ns)):
                name = names.get(entry.id, entry.name)
                report.Warnings.extend(await self._restore_entry(entry, name))
                report.Items.append(_view(msgspec.structs.replace(entry, name=name), 0))
        return report

    async def _check_free(self, entry: TrashEntry, name: str) -> None:
        if entry.kind == CONTAINER:
            is_taken = self.registry.is_taken(check_name(name))
        elif entry.kind == VOLUME:
            is_taken = await self.workers.run(self.volumes.store.find, name) is not None
        else:  # a network has no data: one that was made alike will do
            other = await self._find_network(name)
            was = await self._read_network(entry)
            is_taken = other is not None and _describe_use(other) != _describe_use(was)
        if is_taken:
            raise NameTakenAgain(entry, name)

    async def _list_lacking(
        self, entry: TrashEntry, coming: Sequence[TrashEntry]
    ) -> list[TrashEntry]:
        """Return the entries of a container's volumes and networks that don't exist."""
        container = record.decode(await self.workers.run(self.trash.read_record, entry))
        lacking = {
            (NETWORK, one) for one in container.networks if not await self._find_network(one)
        }
        for name in _list_volumes(container):
            if await self.workers.run(self.volumes.store.find, name) is None:
                lacking.add((VOLUME, name))
        lacking -= {(one.kind, one.name) for one in coming}
        found = [one for one in self.trash.list_entries() if (one.kind, one.name) in lacking]
        found.sort(key=lambda one: -abs(one.removed_ns - entry.removed_ns))  # the nearest wins
        return list({(one.kind, one.name): one for one in found}.values())

    async def _restore_entry(self, entry: TrashEntry, name: str) -> list[str]:
        """Bring one object back and delete its entry; return warnings."""
        body = await self.workers.run(self.trash.read_record, entry)
        warnings: list[str] = []
        if entry.kind == CONTAINER:
            return await self._restore_container(entry, record.decode(body), check_name(name))
        if entry.kind == VOLUME:
            volume = msgspec.json.decode(body, type=LocalVolume, dec_hook=lambda _, one: Path(one))
            await self.volumes.adopt(replace(volume, name=name), self.trash.locate(entry))
        elif await self._find_network(name) is None:
            warnings += await self.networks.recreate(await self._read_network(entry), name)
        await self.workers.run(self.trash.forget, [entry])
        return warnings

    async def _restore_container(self, entry: TrashEntry, was: Container, name: str) -> list[str]:
        warnings = []
        with ExitStack() as held:
            for volume in _list_volumes(was):
                held.enter_context(self.volumes.held(volume))
                if await self.workers.run(self.volumes.store.find, volume) is None:
                    await self.volumes.ensure(volume)
                    warnings.append(f"volume {volume} of {name} was gone, and is empty now")
            container = await self._adapt(record.set_name(was, name))
            async with self.registry.lock(was.id):  # its removal has ended, the next one waits
                home = self.paths.home(was.id)
                await self.workers.run(home.mkdir, exist_ok=True, mode=0o710)
                with self.registry.reserved(name, was.id):
                    await self.registry.add(container)
                await self.workers.run(self.trash.forget, [entry])
        self.publish(container, "create")
        return warnings

    async def _adapt(self, was: Container) -> Container:
        """Return a removed container's record with today's paths, networks and links."""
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
            networks=networks,
            mounts=mounts,
            links=tuple(link for link in was.links if link.container_id in self.registry),
            log_path=was.log_path and str(self.paths.log(was.id)),
        )

    async def _find_network(self, name: str) -> LocalNetwork | None:
        return next((one for one in await self.networks.service.list() if one.name == name), None)

    async def _read_network(self, entry: TrashEntry) -> LocalNetwork:
        body = await self.workers.run(self.trash.read_record, entry)
        return msgspec.json.decode(body, type=LocalNetwork)


def _describe_use(network: LocalNetwork) -> tuple[object, ...]:
    return network.driver, network.internal, network.labels, network.options


def _list_volumes(container: Container) -> list[str]:
    return [point.name for point in container.mounts if point.type == "volume" and point.name]


def _view(entry: TrashEntry, size_bytes: int) -> TrashItem:
    removed = gotime.format_ns(entry.removed_ns)
    return TrashItem(
        Id=entry.id, Type=entry.kind, Name=entry.name, Removed=removed, Size=size_bytes
    )

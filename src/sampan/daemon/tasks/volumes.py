"""The node side of moving volumes with their task (see swarm/volume_places.py).

`fetch` copies the content while the previous task still runs. `take_over` copies the remaining
changes once the source has no writer, and claims the volume. The source serves content only with a
manager's authorization. `send` gives another node an independent copy. `run` removes content that
has moved away.

Each pass is atomic (volumes/copies.py). The claim at a manager is the commit point: from then on,
the local copy is the volume, and this start or the next start installs it.
"""

import asyncio
import logging
import secrets
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, contextmanager, suppress

import msgspec
from aiohttp import web
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.claims.users import DataUsers
from sampan.engine.containers.record import Container
from sampan.engine.events import EventLog
from sampan.errors import Conflict, InvalidArgument, NotFound, SampanError, Unavailable
from sampan.lib.concurrency import thread_streams
from sampan.lib.concurrency.thread_streams import BlockingSink, BlockingSource
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.log import fields
from sampan.lib.structs import Collaborator
from sampan.swarm import volume_places
from sampan.swarm.agent.container_spec import LABEL
from sampan.swarm.agent.executor import NotYet
from sampan.swarm.model import Task
from sampan.swarm.peer.client import ManagerCaller, NodeUnreachable
from sampan.swarm.peer.server import MEMBERS, PeerCall, PeerRoute
from sampan.swarm.store.interface import OutOfDate
from sampan.swarm.volume_moves import map_moving_volumes
from sampan.swarm.volume_places import REMOVE, VolumeBusy, VolumePlace, VolumeQuestion
from sampan.volumes.copies import Copies
from sampan.volumes.model import NoSuchVolume
from sampan.volumes.snapshots import VolumeSnapshots
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

CONTENT = "/volumes/content"
OFFER = "/volumes/offer"
LOOK_S = 10.0
SILENCE_S = 120.0  # the peer may have to write a large file to disk before reading it
SINCE, WHOLE = b"+", b"0"  # first response byte: changes since the caller's base, or a full copy


class ContentAsked(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A request for a volume's content. `base` marks the copy that the caller has already; with
    `last`, no running container may write to the volume.
    """

    volume: str
    mark: str
    task: str = ""
    base: str = ""
    last: bool = False


class Offered(msgspec.Struct, frozen=True, kw_only=True):
    volume: str


class NotOurVolume(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"this node already has a volume {name} with different content: remove it, or rename "
            "the moving volume"
        )


class MovingVolumes(Collaborator):
    """Sends and receives volumes. `managers` is None outside of a swarm."""

    copies: Copies
    volumes: VolumeStore
    users: DataUsers
    events: EventLog
    workers: Workers
    member: ManagerCaller | None = None
    _busy: set[str] = field(default_factory=set)  # volumes with an operation in progress
    _offers: set[tuple[str, str]] = field(default_factory=set)  # volume, node that may ask for it

    # --- the task's node --------------------------------------------------------------------------

    async def fetch(self, task: Task) -> None:
        """Copy the task's volumes here while its predecessor still runs; report each copy.

        Raises NotYet, NotOurVolume or OSError.
        """
        for name in map_moving_volumes(task):
            with self._lock(name) as member:
                place = await self._locate(member, name, task)
                if not place.source:
                    continue  # the task starts with the local content
                await self._check_ours(name)
                mark = await self._receive(
                    member, place, ContentAsked(volume=name, task=task.id, mark="")
                )
                if mark:
                    asked = VolumeQuestion(volume=name, task=task.id, mark=mark, node=place.source)
                    await member.ask(volume_places.COPIED, asked)

    async def take_over(self, task: Task) -> None:
        """Fetch the last changes of the task's volumes and claim them. Raises NotYet, OSError."""
        for name in map_moving_volumes(task):
            with self._lock(name) as member:
                place = await self._locate(member, name, task)
                mark = place.mark
                await self._check_alone(name, task)
                if place.source:
                    asked = ContentAsked(volume=name, task=task.id, mark="", last=True)
                    mark = await self._receive(member, place, asked)
                await self._claim(member, name, task, place, mark)

    async def _locate(self, member: ManagerCaller, name: str, task: Task) -> VolumePlace:
        """Ask the managers where a task's volume is; raise NotYet if it must wait."""
        place = await member.ask(volume_places.PLACE, VolumeQuestion(volume=name, task=task.id))
        if place.why:
            raise NotYet(place.why)
        return place

    async def _claim(
        self, member: ManagerCaller, name: str, task: Task, place: VolumePlace, mark: str
    ) -> None:
        """Claim a volume for this node, and install the received copy `mark`.

        Deletes a copy with another mark. Raises NotYet on a conflict or if the copy is missing.
        """
        copy = await self.workers.run(self.copies.find, name)
        is_it = copy is not None and copy.mark == mark
        if mark and place.mark and not is_it and await self.workers.run(self.copies.is_empty, name):
            raise NotYet(f"the copy of volume {name} that this node had is missing")
        asked = VolumeQuestion(volume=name, task=task.id, version=place.version, mark=mark)
        try:
            await member.ask(volume_places.CLAIM, asked)
        except OutOfDate as error:
            raise NotYet(f"volume {name} was claimed by somebody else meanwhile") from error
        except Conflict as error:
            raise NotYet(error.message) from error
        await self.workers.run(self.copies.note, name)
        if is_it:
            await self.workers.run(self.copies.put_in_place, name)
        elif copy is not None:
            await self.workers.run(self.copies.drop_copy, name)

    async def _receive(self, member: ManagerCaller, place: VolumePlace, asked: ContentAsked) -> str:
        """Receive a copy and return its mark, or "" if the source has no such volume.

        Raises NotYet if the source is unreachable or busy.
        """
        name = asked.volume
        mark = secrets.token_hex(16)
        base = await self.workers.run(self.copies.base, name)
        wanted = replace(asked, mark=mark, base=base)
        began_ns = time.monotonic_ns()
        try:
            async with member.client.download(
                place.addr, CONTENT, wanted, server=place.source, silence_s=SILENCE_S
            ) as chunks:
                kind, rest = await _split_first_byte(chunks)

                def read(source: BlockingSource) -> None:
                    self.copies.receive(name, mark, base if kind == SINCE else "", source)

                await thread_streams.stream_to_thread(rest, read)
        except NotFound:
            return ""
        except (Unavailable, Conflict) as error:
            raise NotYet(f"volume {name} on node {place.source_name}: {error.message}") from error
        took_ms = (time.monotonic_ns() - began_ns) // 1_000_000
        log.info(fields("volume.received", volume=name, source=place.source_name, took_ms=took_ms))
        return mark

    # --- the source node --------------------------------------------------------------------------

    def routes(self) -> list[PeerRoute]:
        return [
            PeerRoute("POST", CONTENT, MEMBERS, self._serve_content),
            PeerRoute("POST", OFFER, MEMBERS, self._take_offer),
        ]

    async def _serve_content(self, call: PeerCall) -> web.StreamResponse:
        """Stream a volume to another node: whole, or the changes since an earlier pass.

        Requires an open offer or a manager's authorization. The final pass raises VolumeBusy while
        a container can write to the volume.
        """
        asked = await call.body(ContentAsked)
        member = self._get_member()
        name = asked.volume
        if (name, call.node_id) not in self._offers:
            await member.ask(
                volume_places.ALLOWED,
                VolumeQuestion(volume=name, task=asked.task, node=call.node_id),
            )
        await self._check_plain(name)
        if asked.last:
            await self._check_idle(name)
        known = await self.workers.run(self.copies.knows_pass, name, call.node_id, asked.base)
        base = asked.base if known else ""

        def write(out: BlockingSink) -> None:
            sent_bytes = self.copies.send(name, call.node_id, asked.mark, base, out)
            log.info(fields("volume.sent", volume=name, to=call.node_id, bytes=sent_bytes))

        async with aclosing(thread_streams.stream_from_thread(write)) as chunks:
            return await call.answer_stream(chunks, first=SINCE if known else WHOLE)

    async def _check_plain(self, name: str) -> None:
        """Raise InvalidArgument if the volume has driver options, or NoSuchVolume."""
        if (await self.workers.run(self.volumes.get, name)).options:
            raise InvalidArgument(f"volume {name} has options: only plain volumes can be sent")

    async def _check_idle(self, name: str) -> None:
        """Raise VolumeBusy while a running container can write to the volume."""
        for container in await self._list_writers(name):
            raise VolumeBusy(name, f"container {container.name}")

    async def _list_writers(self, name: str) -> list[Container]:
        """Return the containers that can write to the volume and mount it by name."""
        place = await self.users.locate(volume=name)
        writers = await self.users.list_users([place] if place else [])
        # A monitoring container that mounts the host's root must not block every volume move.
        return [writer for writer in writers if any(point.name == name for point in writer.mounts)]

    async def _check_alone(self, name: str, task: Task) -> None:
        """Raise NotYet while another task can write to the volume; ignore other containers."""
        for container in await self._list_writers(name):
            if container.own_labels.get(f"{LABEL}.task.id", "") not in {"", task.id}:
                raise NotYet(f"volume {name} is still in use by container {container.name}")

    # --- copies on demand -------------------------------------------------------------------------

    async def send(self, name: str, node: str) -> str:
        """Copy a volume to a node (name or id), and return the node's name.

        Raises NoSuchVolume, Conflict if the same transfer is running, NodeUnreachable, or an error
        from a manager or the target.
        """
        member = self._get_member()
        await self._check_plain(name)
        target = await member.ask(volume_places.TARGET, VolumeQuestion(volume=name, node=node))
        offer = (name, target.node)
        if offer in self._offers:
            raise Conflict(f"volume {name} is already being sent to node {target.name}")
        self._offers.add(offer)
        try:
            async with member.client.download(
                target.addr, OFFER, Offered(volume=name), server=target.node
            ) as chunks:
                answer = b"".join([chunk async for chunk in chunks])
        finally:
            self._offers.discard(offer)
        if answer.strip() != b"null":
            raise NodeUnreachable(target.addr, "the transfer was interrupted")
        return target.name

    async def _take_offer(self, call: PeerCall) -> web.StreamResponse:
        """Fetch a volume that another node offers, install it, and notify the managers.

        Writers are checked again after the transfer, because a container may have started.
        """
        name = (await call.body(Offered)).volume
        with self._lock(name) as member:
            source = await member.ask(
                volume_places.OFFERED, VolumeQuestion(volume=name, node=call.node_id)
            )
            await self._check_ours(name)
            await self._check_idle(name)
            place = VolumePlace(source=source.node, source_name=source.name, addr=source.addr)
            mark = await self._receive(member, place, ContentAsked(volume=name, mark=""))
            if not mark:
                raise NoSuchVolume(name)
            await self._check_idle(name)
            await self.workers.run(self.copies.put_in_place, name)
            await member.ask(
                volume_places.COPIED, VolumeQuestion(volume=name, mark=mark, node=call.node_id)
            )
        return call.answer()

    async def _check_ours(self, name: str) -> None:
        """Raise NotOurVolume if an unrelated volume with content has the name here."""
        run = self.workers.run
        if not await run(self.copies.knows, name) and not await run(self.copies.is_empty, name):
            raise NotOurVolume(name)

    # --- cleanup ----------------------------------------------------------------------------------

    async def run(self) -> None:
        """Call `clean_up` periodically, until cancelled."""
        while True:
            await asyncio.sleep(LOOK_S)
            with suppress(Unavailable):
                await self.tidy()

    async def tidy(self) -> None:
        """Remove or rename the volumes whose content has moved to another node; log failures."""
        names = await self.workers.run(self.copies.names)
        if not names or self.member is None:
            return
        for name, what in (await self.member.ask(volume_places.OUTDATED, names)).items():
            try:
                with self._lock(name):
                    await self._check_idle(name)
                    await self.workers.run(self._discard, name, what)
            except (SampanError, OSError) as error:
                log.info(fields("volume.stays", volume=name, why=error))

    def _discard(self, name: str, what: str) -> None:
        """Remove a volume that has moved away, or rename it, according to `action`.

        A volume with user snapshots is always renamed, because snapshots are not transferred.
        """
        if (volume := self.volumes.find(name)) is not None:
            snapshots = VolumeSnapshots(volume).list_all()
            if what == REMOVE and not any(snapshot.is_users for snapshot in snapshots):
                self.volumes.remove(name)
            else:
                aside = f"{name}.left-{gotime.now_ns() // 1_000_000_000}"
                self.volumes.rename(name, aside)
                log.warning(fields("volume.set_aside", volume=name, now=aside))
        self.copies.forget(name)
        log.info(fields("volume.left", volume=name))

    async def leave(self) -> None:
        """Forget the swarm's copies and marks; the volumes remain as local volumes."""
        self.member = None
        for name in await self.workers.run(self.copies.names):
            await self.workers.run(self.copies.forget, name)

    # --- private ----------------------------------------------------------------------------------

    def _get_member(self) -> ManagerCaller:
        """Return the client for calling the managers; raise Conflict outside a swarm."""
        if self.member is None:
            raise Conflict(
                "This node is not part of a swarm: volumes can only be sent between swarm nodes"
            )
        return self.member

    @contextmanager
    def _lock(self, name: str) -> Iterator[ManagerCaller]:
        """Lock the volume and yield the manager client. Raises NotYet if it is already locked."""
        member = self._get_member()
        if name in self._busy:
            raise NotYet(f"volume {name} is being transferred")
        self._busy.add(name)
        try:
            yield member
        finally:
            self._busy.discard(name)


async def _split_first_byte(chunks: AsyncIterator[bytes]) -> tuple[bytes, AsyncIterator[bytes]]:
    first = await anext(chunks, b"")

    async def rest() -> AsyncIterator[bytes]:
        yield first[1:]
        async for chunk in chunks:
            yield chunk

    return first[:1], rest()

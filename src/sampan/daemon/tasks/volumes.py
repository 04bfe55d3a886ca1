"""The node side of moving volumes with their task (see swarm/volume_locations.py).

`fetch` copies the content while the previous task still runs. `take_over` copies the remaining
changes once the source has no writer, and claims the volume. The source serves content only with a
manager's authorization. `send` gives another node an independent copy. `run` removes content that
has moved away.

Each pass is atomic (volumes/copies.py), and identified by a random ID, its `copy_id`. The claim at
a manager is the commit point: from then on, the local copy is the volume, and this start or the
next start installs it.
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
from sampan.lib.structs import BaseComponent
from sampan.swarm import volume_locations
from sampan.swarm.agent.container_spec import LABEL_PREFIX
from sampan.swarm.agent.executor import DependencyNotReady
from sampan.swarm.model import Task
from sampan.swarm.peer.client import ManagerCaller, NodeUnreachable
from sampan.swarm.peer.server import MEMBERS, PeerCall, PeerRoute
from sampan.swarm.store.interface import OutOfDate
from sampan.swarm.volume_locations import (
    REMOVE_OUTDATED,
    VolumeBusy,
    VolumeFetchSource,
    VolumeRequest,
)
from sampan.swarm.volume_moves import map_moving_volumes
from sampan.volumes.copies import VolumeCopyStore
from sampan.volumes.model import NoSuchVolume
from sampan.volumes.snapshots import VolumeSnapshots
from sampan.volumes.store import VolumeStore

log = logging.getLogger(__name__)

CONTENT_PATH = "/volumes/content"
OFFER_PATH = "/volumes/offer"
CLEANUP_INTERVAL_S = 10.0
READ_TIMEOUT_S = 120.0  # the peer may have to write a large file to disk before reading it
# First response byte: changes since the caller's base, or a full copy.
INCREMENTAL = b"+"
FULL = b"0"


class VolumeContentRequest(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A request for a volume's content.

    `copy_id` is the ID of the new copy, and `base` the ID of the copy that the caller has already.
    `last` is the final pass: no running container may write to the volume.
    """

    volume: str
    copy_id: str = field(name="mark")
    task: str = ""
    base: str = ""
    last: bool = False


class VolumeOffer(msgspec.Struct, frozen=True, kw_only=True):
    volume: str


class VolumeNameConflict(InvalidArgument):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"this node already has a volume {name} with different content: remove it, or rename "
            "the moving volume"
        )


class MovingVolumes(BaseComponent):
    """Sends and receives volumes. `managers` is None outside of a swarm."""

    copies: VolumeCopyStore
    volumes: VolumeStore
    users: DataUsers
    events: EventLog
    workers: Workers
    managers: ManagerCaller | None = None
    _busy: set[str] = field(default_factory=set)  # volumes with an operation in progress
    _offers: set[tuple[str, str]] = field(default_factory=set)  # volume, node that may ask for it

    # --- the task's node --------------------------------------------------------------------------

    async def fetch(self, task: Task) -> None:
        """Copy the task's volumes here while its predecessor still runs; report each copy.

        Skips volumes that need no transfer. Raises DependencyNotReady, VolumeNameConflict or
        OSError.
        """
        for name in map_moving_volumes(task):
            with self._lock(name) as managers:
                location = await self._locate(managers, name, task)
                if not location.source:
                    continue  # the task starts with the local content
                await self._check_no_name_conflict(name)
                copy_id = await self._receive(
                    managers, location, VolumeContentRequest(volume=name, task=task.id, copy_id="")
                )
                if copy_id:
                    request = VolumeRequest(
                        volume=name, task=task.id, copy_id=copy_id, node=location.source
                    )
                    await managers.call(volume_locations.COPIED, request)

    async def take_over(self, task: Task) -> None:
        """Fetch the last changes of the task's volumes, claim the volumes and install them.

        Raises DependencyNotReady while a volume is unavailable or another task writes to it, and
        OSError.
        """
        for name in map_moving_volumes(task):
            with self._lock(name) as managers:
                location = await self._locate(managers, name, task)
                copy_id = location.copy_id
                await self._check_no_other_task(name, task)
                if location.source:
                    request = VolumeContentRequest(volume=name, task=task.id, copy_id="", last=True)
                    copy_id = await self._receive(managers, location, request)
                await self._claim(managers, name, task, location, copy_id)

    async def _locate(self, managers: ManagerCaller, name: str, task: Task) -> VolumeFetchSource:
        """Ask the managers where a task's volume is; raise DependencyNotReady if it must wait."""
        location = await managers.call(
            volume_locations.LOCATE, VolumeRequest(volume=name, task=task.id)
        )
        if location.reason:
            raise DependencyNotReady(location.reason)
        return location

    async def _claim(
        self,
        managers: ManagerCaller,
        name: str,
        task: Task,
        location: VolumeFetchSource,
        copy_id: str,
    ) -> None:
        """Claim a volume for this node, and install the received copy `copy_id`.

        Deletes a copy with another mark. Raises DependencyNotReady on a conflict or if the copy is
        missing.
        """
        copy = await self.workers.run(self.copies.find, name)
        is_matching_copy = copy is not None and copy.copy_id == copy_id
        if (
            copy_id
            and location.copy_id
            and not is_matching_copy
            and await self.workers.run(self.copies.is_empty, name)
        ):
            raise DependencyNotReady(f"the copy of volume {name} that this node had is missing")
        request = VolumeRequest(
            volume=name, task=task.id, version=location.version, copy_id=copy_id
        )
        try:
            await managers.call(volume_locations.CLAIM, request)
        except OutOfDate as error:
            raise DependencyNotReady(
                f"volume {name} was claimed by somebody else meanwhile"
            ) from error
        except Conflict as error:
            raise DependencyNotReady(error.message) from error
        await self.workers.run(self.copies.track, name)
        if is_matching_copy:
            await self.workers.run(self.copies.install, name)
        elif copy is not None:
            await self.workers.run(self.copies.drop_copy, name)

    async def _receive(
        self, managers: ManagerCaller, location: VolumeFetchSource, request: VolumeContentRequest
    ) -> str:
        """Receive a copy, incrementally if possible, and return its new mark (ID).

        Returns "" if the source has no such volume. Raises DependencyNotReady if the source is
        unreachable or busy.
        """
        name = request.volume
        copy_id = secrets.token_hex(16)
        base = await self.workers.run(self.copies.find_base, name)
        full_request = replace(request, copy_id=copy_id, base=base)
        start_ns = time.monotonic_ns()
        try:
            async with managers.client.download(
                location.addr,
                CONTENT_PATH,
                full_request,
                server=location.source,
                read_timeout_s=READ_TIMEOUT_S,
            ) as chunks:
                kind, rest = await _split_first_byte(chunks)

                def read(source: BlockingSource) -> None:
                    self.copies.receive(name, copy_id, base if kind == INCREMENTAL else "", source)

                await thread_streams.stream_to_thread(rest, read)
        except NotFound:
            return ""
        except (Unavailable, Conflict) as error:
            raise DependencyNotReady(
                f"volume {name} on node {location.source_name}: {error.message}"
            ) from error
        elapsed_ms = (time.monotonic_ns() - start_ns) // 1_000_000
        log.info(
            fields("volume.received", volume=name, source=location.source_name, took_ms=elapsed_ms)
        )
        return copy_id

    # --- the source node --------------------------------------------------------------------------

    def routes(self) -> list[PeerRoute]:
        return [
            PeerRoute("POST", CONTENT_PATH, MEMBERS, self._serve_content),
            PeerRoute("POST", OFFER_PATH, MEMBERS, self._accept_offer),
        ]

    async def _serve_content(self, call: PeerCall) -> web.StreamResponse:
        """Stream a volume to another node: whole, or the changes since an earlier pass.

        The first byte is INCREMENTAL or FULL. Requires an open offer or a manager's authorization,
        and a volume without driver options. The final pass raises VolumeBusy while a container can
        write to the volume.
        """
        request = await call.read_body(VolumeContentRequest)
        managers = self._get_managers()
        name = request.volume
        if (name, call.node_id) not in self._offers:
            await managers.call(
                volume_locations.ALLOWED,
                VolumeRequest(volume=name, task=request.task, node=call.node_id),
            )
        await self._check_no_options(name)
        if request.last:
            await self._check_no_writers(name)
        has_base = await self.workers.run(
            self.copies.can_send_incrementally, name, call.node_id, request.base
        )
        base = request.base if has_base else ""

        def write(out: BlockingSink) -> None:
            sent_bytes = self.copies.send(name, call.node_id, request.copy_id, base, out)
            log.info(fields("volume.sent", volume=name, to=call.node_id, bytes=sent_bytes))

        async with aclosing(thread_streams.stream_from_thread(write)) as chunks:
            return await call.respond_stream(chunks, first=INCREMENTAL if has_base else FULL)

    async def _check_no_options(self, name: str) -> None:
        """Raise InvalidArgument if the volume has driver options, or NoSuchVolume."""
        if (await self.workers.run(self.volumes.get, name)).options:
            raise InvalidArgument(f"volume {name} has options: only plain volumes can be sent")

    async def _check_no_writers(self, name: str) -> None:
        """Raise VolumeBusy while a running container can write to the volume."""
        for container in await self._list_writers(name):
            raise VolumeBusy(name, f"container {container.name}")

    async def _list_writers(self, name: str) -> list[Container]:
        """Return the containers that can write to the volume and mount it by name."""
        location = await self.users.resolve_source(volume=name)
        writers = await self.users.list_users([location] if location else [])
        # A monitoring container that mounts the host's root must not block every volume move.
        return [writer for writer in writers if any(mount.name == name for mount in writer.mounts)]

    async def _check_no_other_task(self, name: str, task: Task) -> None:
        """Raise DependencyNotReady while another task's container can write to the volume."""
        for container in await self._list_writers(name):
            if container.control_labels.get(f"{LABEL_PREFIX}.task.id", "") not in {"", task.id}:
                raise DependencyNotReady(
                    f"volume {name} is still in use by container {container.name}"
                )

    # --- copies on demand -------------------------------------------------------------------------

    async def send(self, name: str, node: str) -> str:
        """Copy a volume to a node (name or id), and return the node's name.

        Raises NoSuchVolume, Conflict if the same transfer is running, NodeUnreachable, or an error
        from a manager or the target.
        """
        managers = self._get_managers()
        await self._check_no_options(name)
        target = await managers.call(volume_locations.TARGET, VolumeRequest(volume=name, node=node))
        offer = (name, target.node)
        if offer in self._offers:
            raise Conflict(f"volume {name} is already being sent to node {target.name}")
        self._offers.add(offer)
        try:
            async with managers.client.download(
                target.addr, OFFER_PATH, VolumeOffer(volume=name), server=target.node
            ) as chunks:
                response = b"".join([chunk async for chunk in chunks])
        finally:
            self._offers.discard(offer)
        if response.strip() != b"null":
            raise NodeUnreachable(target.addr, "the transfer was interrupted")
        return target.name

    async def _accept_offer(self, call: PeerCall) -> web.StreamResponse:
        """Fetch a volume that another node offers, install it, and notify the managers.

        Raises VolumeNameConflict, NoSuchVolume, or VolumeBusy if a local container can write to the
        volume before or after the transfer.
        """
        name = (await call.read_body(VolumeOffer)).volume
        with self._lock(name) as managers:
            source = await managers.call(
                volume_locations.OFFERED, VolumeRequest(volume=name, node=call.node_id)
            )
            await self._check_no_name_conflict(name)
            await self._check_no_writers(name)
            location = VolumeFetchSource(
                source=source.node, source_name=source.name, addr=source.addr
            )
            copy_id = await self._receive(
                managers, location, VolumeContentRequest(volume=name, copy_id="")
            )
            if not copy_id:
                raise NoSuchVolume(name)
            await self._check_no_writers(name)
            await self.workers.run(self.copies.install, name)
            await managers.call(
                volume_locations.COPIED,
                VolumeRequest(volume=name, copy_id=copy_id, node=call.node_id),
            )
        return call.respond()

    async def _check_no_name_conflict(self, name: str) -> None:
        """Raise VolumeNameConflict if an unrelated volume with content has the name here."""
        run = self.workers.run
        if not await run(self.copies.is_tracked, name) and not await run(
            self.copies.is_empty, name
        ):
            raise VolumeNameConflict(name)

    # --- cleanup ----------------------------------------------------------------------------------

    async def run(self) -> None:
        """Call `clean_up` every 10 s until cancelled, ignoring Unavailable."""
        while True:
            await asyncio.sleep(CLEANUP_INTERVAL_S)
            with suppress(Unavailable):
                await self.clean_up()

    async def clean_up(self) -> None:
        """Remove or rename the volumes whose content has moved to another node.

        A volume that is in use or fails is logged and skipped. An error from the manager is raised.
        """
        names = await self.workers.run(self.copies.list_names)
        if not names or self.managers is None:
            return
        for name, action in (await self.managers.call(volume_locations.OUTDATED, names)).items():
            try:
                with self._lock(name):
                    await self._check_no_writers(name)
                    await self.workers.run(self._discard, name, action)
            except (SampanError, OSError) as error:
                log.info(fields("volume.stays", volume=name, why=error))

    def _discard(self, name: str, action: str) -> None:
        """Remove a volume that has moved away, or rename it to NAME.left-TIME; forget its copy.

        `action` decides, but a volume with user snapshots is always renamed, because snapshots are
        not transferred.
        """
        if (volume := self.volumes.find(name)) is not None:
            snapshots = VolumeSnapshots(volume).list_all()
            if action == REMOVE_OUTDATED and not any(snapshot.is_manual for snapshot in snapshots):
                self.volumes.remove(name)
            else:
                new_name = f"{name}.left-{gotime.now_ns() // 1_000_000_000}"
                self.volumes.rename(name, new_name)
                log.warning(fields("volume.set_aside", volume=name, now=new_name))
        self.copies.untrack(name)
        log.info(fields("volume.left", volume=name))

    async def leave(self) -> None:
        """Forget the swarm's copies and marks; the volumes remain as local volumes."""
        self.managers = None
        for name in await self.workers.run(self.copies.list_names):
            await self.workers.run(self.copies.untrack, name)

    # --- private ----------------------------------------------------------------------------------

    def _get_managers(self) -> ManagerCaller:
        """Return the client for calling the managers; raise Conflict outside a swarm."""
        if self.managers is None:
            raise Conflict(
                "This node is not part of a swarm: volumes can only be sent between swarm nodes"
            )
        return self.managers

    @contextmanager
    def _lock(self, name: str) -> Iterator[ManagerCaller]:
        """Lock the volume and yield the manager client.

        Raises DependencyNotReady if it is already locked, and Conflict outside a swarm.
        """
        managers = self._get_managers()
        if name in self._busy:
            raise DependencyNotReady(f"volume {name} is being transferred")
        self._busy.add(name)
        try:
            yield managers
        finally:
            self._busy.discard(name)


async def _split_first_byte(chunks: AsyncIterator[bytes]) -> tuple[bytes, AsyncIterator[bytes]]:
    """Return a stream's first byte (b"" if it is empty) and an iterator over the rest."""
    first = await anext(chunks, b"")

    async def rest() -> AsyncIterator[bytes]:
        yield first[1:]
        async for chunk in chunks:
            yield chunk

    return first[:1], rest()

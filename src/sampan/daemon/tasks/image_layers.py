"""Copy an image by its ID from a manager, layer by layer.

    node -- DESCRIBE_IMAGE --> manager    the config, and a blob for each layer
    node -- LAYER_PATH ------> manager    once for each layer that the node does not have

The ID is the config's digest, and the config lists each layer's digest, so the node verifies all
that it receives. Concurrent requests for a layer share one download. A worker gets only the images
of its own tasks. The image appears with the commit of its row; until then a lease protects its
blobs.
"""

import logging
import shutil
from functools import partial

from aiohttp import web
from msgspec import Struct, field

from sampan.engine.images.events import ImageEvents
from sampan.engine.trash.rules import compute_reserve_bytes
from sampan.errors import Denied, NotFound, Unavailable
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.concurrency.thread_streams import BlockingSource, stream_to_thread
from sampan.lib.log import fields
from sampan.lib.tar.reader import CHUNK
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest, compute_chain_ids, parse_digest, sha256_of
from sampan.oci.platform import host_platform, is_compatible
from sampan.oci.reference import parse_reference
from sampan.store.content import BlobDigestMismatch
from sampan.store.images import Image
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.unpack import LayersMismatch
from sampan.swarm.agent.container_spec import get_container_spec
from sampan.swarm.image_sources import check_private_access, get_task_on
from sampan.swarm.model import Task
from sampan.swarm.peer.client import PeerClient
from sampan.swarm.peer.methods import PeerMethod
from sampan.swarm.peer.server import MANAGERS, MEMBERS, PeerCall, PeerRoute
from sampan.swarm.store.interface import Store

log = logging.getLogger(__name__)

LAYER_PATH = "/images/layer"
READ_TIMEOUT_S = 30.0


class LayerQuery(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """Names an image, and for a download one of its blobs. A manager's own copy has no `task`."""

    image: str
    task: str = ""
    blob: str = ""


class ImageOffer(Struct, frozen=True, kw_only=True):
    config: bytes
    blobs: tuple[Descriptor, ...]
    unpacked_bytes: int


DESCRIBE_IMAGE = PeerMethod("/images/describe", LayerQuery, ImageOffer)


class LayerTransfer(StoreUser, kw_only=True):
    """Both ends of the transfer."""

    events: ImageEvents
    _downloads: KeyedLocks = field(default_factory=KeyedLocks)  # by blob

    # --- receiving --------------------------------------------------------------------------------

    async def receive(
        self, client: PeerClient, address: str, query: LayerQuery, offer: ImageOffer, tag: str
    ) -> None:
        """Download the offer's missing layers, and store the image.

        Raises DataLoss for wrong content, and Unavailable if the manager fails or if a copy that no
        task needs would use the disk reserve.
        """
        if (digest := sha256_of(offer.config)) != query.image:
            raise BlobDigestMismatch(expected=parse_digest(query.image), actual=digest)
        with self.leases.hold() as lease:
            blobs = await self.workers.run(self._choose_blobs, offer, lease)
            if not query.task:
                await self.workers.run(self._check_reserve, offer, blobs)
            received_bytes = 0
            for blob in blobs:
                received_bytes += await self._ensure_blob(client, address, query, blob)
            image = await self.workers.run(self._commit, offer, blobs, tag, lease)
        self.events.publish_named("load", image, image.id)
        log.info(fields("image.copied", id=image.id, manager=address, bytes=received_bytes))

    def _choose_blobs(self, offer: ImageOffer, lease: Lease) -> list[Descriptor]:
        """Lease a blob for each layer: a local one, however compressed, or else the offered one."""
        diff_ids = image_config.decode(offer.config).rootfs.diff_ids
        if len(diff_ids) != len(offer.blobs):
            raise LayersMismatch(diff_ids=len(diff_ids), layers=len(offer.blobs))
        for blob in offer.blobs:
            lease.add_content(blob.digest)
        return [
            self.images.find_layer_blob(diff_id, lease) or blob
            for diff_id, blob in zip(diff_ids, offer.blobs, strict=True)
        ]

    def _check_reserve(self, offer: ImageOffer, blobs: list[Descriptor]) -> None:
        """Raise Unavailable unless the missing layers fit on the disk, packed and unpacked."""
        needed_bytes = offer.unpacked_bytes
        chain = compute_chain_ids(image_config.decode(offer.config).rootfs.diff_ids)
        if unpacked := list(filter(self.snapshots.exists, chain)):
            needed_bytes -= self.snapshots.get_chain_usage(unpacked[-1]).size_bytes
        needed_bytes += sum(blob.size for blob in blobs if not self.content.has(blob.digest))
        disk = shutil.disk_usage(self.snapshots.root)
        if needed_bytes > disk.free - compute_reserve_bytes(disk.total):
            raise Unavailable(f"its {needed_bytes} bytes would use the disk reserve")

    async def _ensure_blob(
        self, client: PeerClient, address: str, query: LayerQuery, blob: Descriptor
    ) -> int:
        """Download a blob unless it is stored; return the number of bytes received."""
        async with self._downloads.hold(blob.digest):  # whoever waits needs this very download
            if await self.workers.run(self.content.has, blob.digest):
                return 0
            request = LayerQuery(image=query.image, task=query.task, blob=blob.digest)
            async with client.download(
                address, LAYER_PATH, request, read_timeout_s=READ_TIMEOUT_S
            ) as chunks:
                await stream_to_thread(chunks, partial(self._write_blob, blob))
        return blob.size

    def _write_blob(self, blob: Descriptor, source: BlockingSource) -> None:
        with self.content.writer() as writer:
            while writer.size_bytes <= blob.size and (chunk := source.read(CHUNK)):
                writer.write(chunk)
            writer.commit(blob.digest, blob.size)

    def _commit(self, offer: ImageOffer, blobs: list[Descriptor], tag: str, lease: Lease) -> Image:
        """Unpack and verify the layers, and store the image."""
        spec = image_config.decode(offer.config)
        lease.add_content(sha256_of(offer.config))
        usage = self.unpacker.ensure_unpacked(spec.rootfs.diff_ids, blobs, lease=lease)
        image = self.images.add(offer.config, blobs, size_bytes=usage.size_bytes)
        self.tag(image, tag)
        return image

    def tag(self, image: Image, tag: str) -> None:
        """Set the tag, unless it names a newer build or the image can't run on this node."""
        if tag and is_compatible(image.spec.platform, host_platform()):
            reference = parse_reference(tag)
            tagged = self.images.find(reference)
            if tagged is None or tagged.created_ns <= image.created_ns:
                self.images.tag(reference, image.id, by_user=False)

    # --- sending ----------------------------------------------------------------------------------

    def make_routes(self, store: Store) -> list[PeerRoute]:
        """Return the routes on which a manager sends images."""

        async def describe(call: PeerCall, query: LayerQuery) -> ImageOffer:
            await _check_access(store, call, query)
            return await self.workers.run(self.make_offer, parse_digest(query.image))

        async def send_layer(call: PeerCall) -> web.StreamResponse:
            query = await call.read_body(LayerQuery)
            offer = await describe(call, query)
            if all(blob.digest != query.blob for blob in offer.blobs):
                raise NotFound(f"{query.blob} isn't part of the image")
            return web.FileResponse(self.content.path(parse_digest(query.blob)))

        layer_route = PeerRoute("POST", LAYER_PATH, MEMBERS, send_layer)
        return [DESCRIBE_IMAGE.route_call(describe), layer_route]

    def make_offer(self, image_id: Digest) -> ImageOffer:
        """Describe a local image. Blocks. Raises NoSuchImage."""
        with self.leases.hold() as lease:
            image = self.images.ensure_verified(self.images.get(image_id), lease)
            config = self.content.read(image_id)
        return ImageOffer(config=config, blobs=image.layers, unpacked_bytes=image.size_bytes)


async def _check_access(store: Store, call: PeerCall, query: LayerQuery) -> None:
    """Raise Denied or NotFound unless the caller has a task with the image, or is a manager."""
    if not query.task:
        if call.identity is None or call.identity.role not in MANAGERS:
            raise Denied("only a manager gets an image without a task")
        return
    task = store.tables.find(Task, query.task)
    if task is None or not task.node_id:
        await store.refresh()  # another manager may have assigned it a moment ago
    task = get_task_on(store.tables, call.node_id, query.task)
    check_private_access(store.tables, task)
    if get_container_spec(task).ImageID != query.image:
        raise Denied(f"task {task.id} has another image")

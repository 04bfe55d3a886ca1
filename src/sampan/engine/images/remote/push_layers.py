"""Layer push: reuse a blob in the repository, mount it from another, or upload it.

A compressed blob is pushed unchanged. An uncompressed blob is compressed during the upload and
written to the content store, where a lease protects it until the push finishes.
"""

import asyncio
from collections.abc import Sequence
from contextlib import closing
from functools import partial

from sampan.engine.images.progress import ProgressReporter, ProgressThrottle, make_status
from sampan.engine.images.remote.layer_tasks import run_concurrently
from sampan.engine.images.remote.pushed_blobs import KnownBlob, PushedBlobs
from sampan.lib.concurrency.thread_streams import BlockingSink, stream_from_thread
from sampan.lib.ids import shorten_id
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference
from sampan.registry.pusher import BlobPusher, Progress
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import LayerFormat, Recompressor, describe_compressed


class LayerPusher(StoreUser, kw_only=True):
    """Pushes layers to one repository."""

    reference: Reference
    pusher: BlobPusher
    pushed: PushedBlobs
    lease: Lease
    limit: asyncio.Semaphore
    report: ProgressReporter

    async def push_layers(self, layers: Sequence[LocalLayer]) -> dict[str, Descriptor]:
        """Push each distinct, verified layer once, concurrently; return the blobs by diff id.

        Each layer's outcome is reported in its progress row.
        """
        distinct = list({layer.diff_id: layer for layer in layers}.values())
        sent: dict[str, Descriptor] = {}

        async def push(layer: LocalLayer) -> None:
            row = shorten_id(layer.diff_id)
            async with self.get_upload_semaphore(row):
                sent[layer.diff_id], text = await self._push_layer(layer, row)
            self.report(make_status(text, row))

        await run_concurrently(distinct, push)
        return sent

    async def push_config(self, digest: Digest, media_type: str) -> Descriptor:
        """Send a small stored blob, unless the repository has it; return its descriptor."""
        size = await self.workers.run(self.content.size, digest)
        if not await self.pusher.has_blob(digest):
            await self.pusher.upload(
                digest, size, partial(self.content.open, digest), lambda _: None
            )
        return Descriptor(mediaType=media_type, digest=digest, size=size)

    def get_upload_semaphore(self, row: str) -> asyncio.Semaphore:
        """Return the upload semaphore without acquiring it; report "Waiting" if it is locked."""
        if self.limit.locked():
            self.report(make_status("Waiting", row))
        return self.limit

    def make_progress_callback(self, row: str, total: int) -> Progress:
        """Return a callback that shows the bytes sent as a progress bar."""
        bars = ProgressThrottle(self.report)
        return lambda sent: bars.show("Pushing", row, sent, total)

    async def upload(self, blob: Descriptor, row: str) -> None:
        """Upload a blob from the content store, with a "Pushing" bar in the progress `row`."""
        source = partial(self.content.open, blob.digest)
        await self.pusher.upload(
            blob.digest, blob.size, source, self.make_progress_callback(row, blob.size)
        )

    async def _push_layer(self, layer: LocalLayer, row: str) -> tuple[Descriptor, str]:
        """Find, mount or upload a layer; return its blob in the registry and the status text.

        Blobs of earlier pushes count too. A foreign layer is skipped, and an uncompressed layer is
        compressed during the upload.
        """
        if layer.blob.urls:
            return layer.blob, "Skipped foreign layer"
        compressed = await self.workers.run(describe_compressed, self.content, layer.blob)
        known_blobs = await self.workers.run(self._list_pushed_blobs, layer.diff_id)
        for blob in [*([compressed] if compressed else []), *(entry.blob for entry in known_blobs)]:
            if await self.pusher.has_blob(blob.digest):
                return blob, "Layer already exists"
        for entry in known_blobs:
            for source in entry.list_mountable(self.reference):
                if await self.pusher.mount(entry.blob.digest, source):
                    return entry.blob, f"Mounted from {source}"
        if compressed is None:
            sent = await self._compress_and_send(layer.blob, row)
            await self.workers.run(self.images.verifier.record, layer.diff_id, sent.digest)
            return sent, "Pushed"
        await self.upload(compressed, row)
        return compressed, "Pushed"

    def _list_pushed_blobs(self, diff_id: Digest) -> list[KnownBlob]:
        """Return the verified blobs of earlier pushes; a copied manifest can list any blob."""
        entries = self.pushed.list_known(diff_id)
        return [entry for entry in entries if self.images.verifier.is_blob_of(diff_id, entry.blob)]

    async def _compress_and_send(self, uncompressed: Descriptor, row: str) -> Descriptor:
        """Send a layer while it is compressed; return the new blob.

        The progress bar counts uncompressed bytes. The compressed blob is stored under the lease.
        """
        recompressor = Recompressor(
            self.content, uncompressed, self.lease, LayerFormat(is_oci=False)
        )

        def write(out: BlockingSink) -> None:
            with closing(recompressor.write()) as chunks:
                for chunk in chunks:
                    out.write(chunk)

        show = self.make_progress_callback(row, uncompressed.size)
        await self.pusher.upload_stream(
            lambda: recompressor.result.digest,
            None,
            partial(stream_from_thread, write),
            lambda _: show(recompressor.read_bytes),
        )
        return recompressor.result

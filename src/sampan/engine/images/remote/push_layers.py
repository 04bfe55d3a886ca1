"""One layer on its way to a registry: found there, mounted there, or sent.

A layer is pushed as it came from a registry when its blob is compressed; else it is compressed
while it is sent, into the content store, under a lease (gc takes it when the push is over).
"""

from collections.abc import AsyncGenerator, Callable, Iterator
from itertools import islice

from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.lib.concurrency.workers import Workers
from sampan.lib.dataclass import dataclass
from sampan.oci.descriptor import Descriptor
from sampan.oci.reference import Reference
from sampan.registry.pusher import BlobPusher
from sampan.store.content import ContentStore
from sampan.store.image_records import LocalLayer
from sampan.store.leases import Lease
from sampan.store.trees.compress import Form, Repacking, describe_compressed

Show = Callable[[str], None]  # a row's new state
ShowBytes = Callable[[int, int], None]  # sent, in all


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class LayerPusher:
    """Pushes layers to one repository."""

    reference: Reference
    pusher: BlobPusher
    content: ContentStore
    pushed: PushedBlobs
    lease: Lease
    workers: Workers

    async def push(self, layer: LocalLayer, show: Show, show_bytes: ShowBytes) -> Descriptor:
        """Find, mount or upload a layer in the repository; return the blob that holds it there."""
        if layer.blob.urls:
            show("Skipped foreign layer")
            return layer.blob
        own = await self.workers.run(describe_compressed, self.content, layer.blob)
        known = await self.workers.run(self.pushed.known, layer.diff_id)
        for form in [*([own] if own else []), *(entry.blob for entry in known)]:
            if await self.pusher.has_blob(form.digest):
                show("Layer already exists")
                return form
        for entry in known:
            for source in entry.mountable(self.reference):
                if await self.pusher.mount(entry.blob.digest, source):
                    show(f"Mounted from {source}")
                    return entry.blob
        if own is None:
            own = await self._compress_and_send(layer.blob, show_bytes)
        else:
            await self._send(own, show_bytes)
        show("Pushed")
        return own

    async def _send(self, blob: Descriptor, show_bytes: ShowBytes) -> None:
        await self.pusher.upload(
            blob.digest,
            blob.size,
            lambda: self.content.open(blob.digest),
            lambda sent: show_bytes(sent, blob.size),
        )

    async def _compress_and_send(self, plain: Descriptor, show_bytes: ShowBytes) -> Descriptor:
        """Send a layer while it is compressed; return the new blob."""
        packing = Repacking(self.content, plain, self.lease, Form(is_oci=False))

        async def chunks() -> AsyncGenerator[bytes, None]:
            pieces = packing.write()
            try:
                while chunk := await self.workers.run(_take_chunk, pieces):
                    yield chunk
            finally:
                await self.workers.run(pieces.close)

        await self.pusher.upload_stream(
            lambda: packing.result.digest,
            None,
            chunks,
            lambda _: show_bytes(packing.read_bytes, plain.size),
        )
        return packing.result


def _take_chunk(pieces: Iterator[bytes]) -> bytes:
    """Join some pieces, since each trip to a thread has its price."""
    return b"".join(islice(pieces, 4))

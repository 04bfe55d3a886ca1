"""Creation of an image with one new layer from a tar stream, for import and commit."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from functools import partial

import msgspec

from sampan.lib.concurrency.thread_streams import BlockingSource, stream_to_thread
from sampan.lib.tar.reader import CHUNK, Bytes
from sampan.oci.digest import ChainId, Digest, compute_chain_ids
from sampan.oci.image_config import History, ImageSpec, RootFS, encode
from sampan.registry.failures import ErrorResponse, Unreachable
from sampan.store.images import Image
from sampan.store.ingest import IngestedLayer, LayerIngest
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser
from sampan.store.trees.compress import describe_layer


@asynccontextmanager
async def open_layer_ingest(
    stores: StoreUser, lease: Lease, resume: tuple[Digest, int] | None = None
) -> AsyncIterator[LayerIngest]:
    """Yield a LayerIngest to async code; discard it, stage included, if the block fails.

    After a cancellation or a broken connection the bytes of a `resume` blob are kept. `resume` is
    the blob's digest and size.
    """
    ingests: list[LayerIngest] = []
    workers = stores.workers

    def begin() -> None:
        ingests.append(LayerIngest(stores.content, stores.snapshots, lease, resume))

    try:
        await workers.run(begin)
        yield ingests[0]
    except (asyncio.CancelledError, ErrorResponse, Unreachable):
        for ingest in ingests:
            await workers.run(ingest.suspend)
        raise
    except BaseException:
        for ingest in ingests:
            await workers.run(ingest.discard)
        raise


class _IngestWriter:
    """A file-like adapter for an ingest. Copies memory views, whose buffer may be reused."""

    def __init__(self, ingest: LayerIngest) -> None:
        self._ingest = ingest

    def write(self, data: Bytes, /) -> None:
        self._ingest.write(data if isinstance(data, bytes) else bytes(data))


def _copy(ingest: LayerIngest, source: BlockingSource) -> None:
    """Write all of `source` to the ingest, in chunks. Blocks."""
    while chunk := source.read(CHUNK):
        ingest.write(chunk)


class LayerAdder(StoreUser, kw_only=True):
    """Creates images with one new layer; nothing is visible before the image's row is committed."""

    async def create_from_stream(
        self, chunks: AsyncIterator[bytes], spec: ImageSpec, entry: History
    ) -> Image:
        """Make an image of one layer from a tar, compressed or not; `entry` is its history."""
        with self.leases.hold() as lease:
            async with open_layer_ingest(self, lease) as ingest:
                await stream_to_thread(chunks, partial(_copy, ingest))
                layer = await self.workers.run(ingest.finish)
            return await self.workers.run(self._commit_image, None, layer, spec, entry, lease)

    def create_from_writer(
        self,
        parent: Image,
        write: Callable[[_IngestWriter], object],
        spec: ImageSpec,
        entry: History,
    ) -> Image:
        """Make an image of `parent` and one more layer, which `write` writes as a tar. Blocks."""
        with self.leases.hold() as lease:
            for chain in compute_chain_ids(parent.spec.rootfs.diff_ids):
                lease.add_snapshot(chain)
            for blob in parent.layers:
                lease.add_content(blob.digest)
            with LayerIngest(self.content, self.snapshots, lease) as ingest:
                write(_IngestWriter(ingest))
                layer = ingest.finish()
            return self._commit_image(parent, layer, spec, entry, lease)

    def _commit_image(
        self,
        parent: Image | None,
        layer: IngestedLayer,
        spec: ImageSpec,
        entry: History,
        lease: Lease,
    ) -> Image:
        """Commit the ingested layer on top of `parent`, and store the resulting image. Blocks.

        `entry` is appended to the parent's history. The stage is dropped in any case. Only an image
        with a parent counts as built here.
        """
        parent_diff_ids = parent.spec.rootfs.diff_ids if parent is not None else ()
        diff_ids = (*parent_diff_ids, layer.diff_id)
        chains = compute_chain_ids(diff_ids)
        try:
            lease.add_snapshot(chains[-1])
            parent_chain: ChainId | None = chains[-2] if parent_diff_ids else None
            self.snapshots.commit_stage(layer.stage, chains[-1], parent_chain, layer.usage)
        finally:
            self.snapshots.drop_stage(layer.stage)
        blob = describe_layer(layer.digest, layer.size_bytes, layer.compression)
        history = (*(parent.spec.history if parent is not None else ()), entry)
        full_spec = msgspec.structs.replace(spec, rootfs=RootFS(diff_ids=diff_ids), history=history)
        return self.images.add(
            encode(full_spec),
            (*(parent.layers if parent is not None else ()), blob),
            size_bytes=(parent.size_bytes if parent is not None else 0) + layer.usage.size_bytes,
            parent=parent.id if parent is not None else None,
            built_here=parent is not None,
        )

"""Layer download: fetch, verify, decompress and extract in one pass.

Concurrent pulls of a layer from one registry share a download (`Transfers`). Pulls from different
registries share nothing, so a stalled registry delays only its own pulls.

The data is written to the content store and extracted into a snapshotter stage at the same time.
The first pull to claim the stage owns it; a pull that needs the files elsewhere unpacks the blob
again. An unclaimed stage is deleted when the last pull finishes.

If all pulls are cancelled, the connection fails or the daemon is killed, the partial download is
retained. The next pull rereads it for the digest and the extraction, then fetches the rest. If the
partial data is corrupt, the download restarts once.
"""

import hashlib
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from enum import StrEnum

from msgspec import Struct, field

from sampan.engine.images.new_layer import open_layer_ingest
from sampan.engine.images.progress import StorageError
from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import SHA256_PREFIX, Digest
from sampan.registry.client import Repository
from sampan.registry.failures import BlobCorrupt
from sampan.registry.fetcher import stream_blob
from sampan.registry.transfers import Transfers
from sampan.store.content import BlobDigestMismatch, BlobSizeMismatch
from sampan.store.ingest import IngestedLayer
from sampan.store.leases import Lease
from sampan.store.storage import StoreUser


class DownloadPhase(StrEnum):
    """The states of a download, as Docker's progress rows name them."""

    WAITING = "Waiting"
    DOWNLOADING = "Downloading"
    VERIFYING = "Verifying Checksum"
    COMPLETE = "Download complete"


class LayerState(Struct, frozen=True):
    phase: DownloadPhase
    done_bytes: int = 0


class FetchedLayer(Struct):
    """A downloaded blob; `ingested` is its extracted layer until a pull claims it."""

    ingested: IngestedLayer | None

    def claim(self, diff_id: Digest) -> IngestedLayer | None:
        """Hand the extracted layer to the first caller with its diff id; None to others."""
        claimed_layer = self.ingested
        if claimed_layer is None or claimed_layer.diff_id != diff_id:
            return None
        self.ingested = None
        return claimed_layer


class LayerFetcher(StoreUser, kw_only=True):
    """Downloads layers, as many at once as the pull's `Repository` has slots."""

    _transfers: Transfers[LayerState, FetchedLayer] = field(default_factory=Transfers)

    async def fetch(
        self,
        stack: AsyncExitStack,
        repository: Repository,
        layer: Descriptor,
        on_state: Callable[[LayerState], None],
    ) -> FetchedLayer:
        """Download and extract a layer, or join its download; keep it until `stack` is closed.

        Raises ErrorResponse, Unreachable, BlobCorrupt, StorageError and InvalidLayer.
        """

        async def work(
            publish: Callable[[LayerState], None], resources: AsyncExitStack
        ) -> FetchedLayer:
            return await self._run_transfer(repository, layer, publish, resources)

        key = f"{repository.endpoint.base} {layer.digest}"
        transfer = await stack.enter_async_context(self._transfers.join(key, work, on_state))
        return await transfer.wait()

    async def _run_transfer(
        self,
        repository: Repository,
        layer: Descriptor,
        publish: Callable[[LayerState], None],
        resources: AsyncExitStack,
    ) -> FetchedLayer:
        """Download a layer once a slot is free, unless it is stored; publish the progress.

        A stored blob gives a result without `ingested`. Closing `resources` releases the lease and
        deletes unclaimed files.
        """
        lease = resources.enter_context(self.leases.hold())
        lease.add_content(layer.digest)
        if repository.download_slots.locked():
            publish(LayerState(DownloadPhase.WAITING))
        async with repository.download_slots:
            if await self.workers.run(self.content.has, layer.digest):
                publish(LayerState(DownloadPhase.COMPLETE, layer.size))
                return FetchedLayer(None)
            fetched = FetchedLayer(await self._download(repository, layer, publish, lease))
        resources.push_async_callback(self._drop_unclaimed, fetched)
        publish(LayerState(DownloadPhase.COMPLETE, layer.size))
        return fetched

    async def _download(
        self,
        repository: Repository,
        layer: Descriptor,
        publish: Callable[[LayerState], None],
        lease: Lease,
    ) -> IngestedLayer:
        """Download and extract a layer; restart once if a resumed download is corrupt.

        Raises BlobCorrupt for a wrong digest or size, and StorageError for an OSError. If the
        extraction fails, downloads the blob again to tell BlobCorrupt from InvalidLayer.
        """
        is_resumed = False

        async def ingest() -> IngestedLayer:
            nonlocal is_resumed
            async with open_layer_ingest(self, lease, (layer.digest, layer.size)) as target:
                done_bytes = target.resumed_bytes
                is_resumed = done_bytes > 0
                async with aclosing(stream_blob(repository, layer, start=done_bytes)) as chunks:
                    async for chunk in chunks:
                        if not target.try_write(chunk):
                            await self.workers.run(target.write, chunk)
                        done_bytes += len(chunk)
                        publish(LayerState(DownloadPhase.DOWNLOADING, done_bytes))
                publish(LayerState(DownloadPhase.VERIFYING, done_bytes))
                return await self.workers.run(target.finish, layer.digest, layer.size)

        try:
            try:
                return await ingest()
            except (DataLoss, InvalidArgument):
                if not is_resumed:
                    raise
            return await ingest()  # the partial download has been discarded
        except (BlobDigestMismatch, BlobSizeMismatch) as error:
            raise BlobCorrupt(digest=layer.digest) from error
        except OSError as error:
            raise StorageError(what="failed to register layer", error=error) from error
        except BlobCorrupt:
            raise
        except (InvalidArgument, DataLoss) as error:  # extraction failed before the digest check
            await verify_remote_blob(repository, layer)
            raise InvalidLayer(error=error) from error

    async def _drop_unclaimed(self, fetched: FetchedLayer) -> None:
        """Delete a fetched layer's unpacked files if no pull has claimed them."""
        if fetched.ingested is not None:
            await self.workers.run(self.snapshots.drop_stage, fetched.ingested.stage)


class InvalidLayer(InvalidArgument):
    """The blob has the right digest, but isn't a layer."""

    def __init__(self, *, error: SampanError) -> None:
        super().__init__(f"failed to register layer: {error.message}")


async def verify_remote_blob(repository: Repository, layer: Descriptor) -> None:
    """Download the blob again and raise BlobCorrupt if its digest is wrong.

    This distinguishes corruption in transit from an invalid archive.
    """
    hasher = hashlib.sha256()
    async for chunk in stream_blob(repository, layer):
        hasher.update(chunk)
    if f"{SHA256_PREFIX}{hasher.hexdigest()}" != layer.digest:
        raise BlobCorrupt(digest=layer.digest)

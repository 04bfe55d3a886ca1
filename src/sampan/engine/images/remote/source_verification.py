"""Verification that a registry has a complete image, for builds isolated from each other.

A pull normally reuses local layers, whatever their origin. An attacker who knows the id of a
private image could refer to it in a manifest on their own registry and obtain the image. Isolated
builds therefore download the whole image once, and use local layers only if the registry served the
same bytes. Later pulls of the same name@digest skip the download.
"""

from sampan.engine.images.progress import ProgressReporter, StorageError, make_status
from sampan.errors import DataLoss
from sampan.lib.concurrency.thread_streams import BlockingSource, stream_to_thread
from sampan.lib.ids import shorten_id
from sampan.lib.tar.reader import CHUNK
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.registry.fetcher import stream_blob
from sampan.registry.resolver import ResolvedManifest, fetch_small_blob
from sampan.store.content import BlobWriter
from sampan.store.layer_verifier import compute_diff_id
from sampan.store.leases import Lease
from sampan.store.snapshots import check_depth
from sampan.store.storage import StoreUser


class DiffIdsMismatch(DataLoss):
    def __init__(self) -> None:
        super().__init__("layers from manifest don't match image configuration")


class ImageSourceVerifier(StoreUser, kw_only=True):
    async def verify(
        self, resolved: ResolvedManifest, lease: Lease, report: ProgressReporter
    ) -> None:
        """Download all layers and check them against the config's diff IDs.

        Does nothing if the image is known to come from this repository. `lease` protects the blobs.
        Raises ErrorResponse, Unreachable, DataLoss, StorageError.
        """
        if await self.workers.run(self._is_from_repository, resolved):
            return
        repository = resolved.repository
        manifest = resolved.manifest
        check_depth(len(manifest.layers))
        spec = image_config.decode(await fetch_small_blob(repository, manifest.config))
        diff_ids = []
        for layer in manifest.layers:
            report(make_status("Verifying", shorten_id(layer.digest)))
            lease.add_content(layer.digest)
            diff_ids.append(await self._fetch(resolved, layer))
        if tuple(diff_ids) != tuple(spec.rootfs.diff_ids):
            raise DiffIdsMismatch

    def _is_from_repository(self, resolved: ResolvedManifest) -> bool:
        """Return whether this exact image was pulled from that repository or pushed to it."""
        name = resolved.reference.without_tag().with_digest(resolved.root.descriptor.digest)
        named_image = self.images.find_named(name)
        images = (
            []
            if named_image is None
            else [named_image.image, *self.images.list_other_platforms(named_image)]
        )
        return any(image.id == resolved.manifest.config.digest for image in images)

    async def _fetch(self, resolved: ResolvedManifest, layer: Descriptor) -> Digest:
        """Download a layer's blob into the content store, and return its diff id.

        Verifies the blob's digest and size. Raises StorageError for an OSError.
        """

        def store(source: BlockingSource) -> Digest:
            with self.content.writer() as writer:
                diff_id = _copy_and_hash(source, writer)
                writer.commit(layer.digest, layer.size)
            return diff_id

        try:
            return await stream_to_thread(stream_blob(resolved.repository, layer), store)
        except OSError as error:
            raise StorageError(what="failed to register layer", error=error) from error


class _TeeReader:
    """A stream that writes to `out` all that is read from it."""

    def __init__(self, source: BlockingSource, out: BlobWriter) -> None:
        self._source = source
        self._out = out

    def read(self, size: int, /) -> bytes:
        data = self._source.read(size)
        self._out.write(data)
        return data


def _copy_and_hash(source: BlockingSource, out: BlobWriter) -> Digest:
    """Copy a blob to `out`, and return the digest of its decompressed bytes."""
    tee = _TeeReader(source, out)
    diff_id = compute_diff_id(tee)
    while tee.read(CHUNK):  # copy any bytes after the compressed data
        pass
    return diff_id

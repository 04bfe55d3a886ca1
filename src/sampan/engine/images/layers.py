"""Lookups of the chain ids, sizes and local blobs of unpacked image layers."""

from collections.abc import Sequence

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, Digest, compute_chain_ids
from sampan.oci.image_config import ImageSpec
from sampan.store.leases import Lease
from sampan.store.snapshots import SnapshotNotFound, Snapshotter
from sampan.store.storage import StoreUser


def list_chain_ids(spec: ImageSpec) -> list[ChainId]:
    """Return the chain ids of an image's layers, base first."""
    return compute_chain_ids(spec.rootfs.diff_ids)


def measure_layer(snapshots: Snapshotter, chain: ChainId) -> int:
    """Return a layer's size in bytes, excluding lower layers; 0 if it is not unpacked."""
    try:
        return snapshots.get_usage(chain).size_bytes
    except SnapshotNotFound:
        return 0


class LocalLayerFinder(StoreUser, kw_only=True):
    """Finds the layers of an image that are already stored locally. Blocking and thread-safe.

    A layer can have several interchangeable blobs that differ in compression.
    """

    def find(
        self, spec: ImageSpec, layers: Sequence[Descriptor], lease: Lease
    ) -> list[Descriptor | None]:
        """Return the local blob of each unpacked layer, or None for a layer to fetch.

        Every layer above a missing layer also counts as missing. Adds the snapshots and blobs of
        all layers to `lease`.
        """
        descriptors: list[Descriptor | None] = []
        chains = list_chain_ids(spec)
        for chain, diff_id, layer in zip(chains, spec.rootfs.diff_ids, layers, strict=True):
            lease.add_snapshot(chain)
            lease.add_content(layer.digest)
            is_unpacked = all(descriptors) and self.snapshots.exists(chain)
            descriptors.append(self._find_blob(diff_id, layer, lease) if is_unpacked else None)
        return descriptors

    def _find_blob(self, diff_id: Digest, layer: Descriptor, lease: Lease) -> Descriptor | None:
        """Return the listed blob if it is stored and correct, else another image's, or None."""
        if self.content.has(layer.digest) and self.images.verifier.is_blob_of(diff_id, layer):
            return layer
        return self.images.find_layer_blob(diff_id, lease)

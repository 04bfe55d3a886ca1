"""Lookups of the chain ids, sizes and local blobs of unpacked image layers."""

from collections.abc import Sequence

from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, compute_chain_ids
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
        for chain, layer in zip(list_chain_ids(spec), layers, strict=True):
            lease.add_snapshot(chain)
            lease.add_content(layer.digest)
            is_unpacked = all(descriptors) and self.snapshots.exists(chain)
            descriptors.append(
                self._find_blob(chain, layer, len(descriptors), lease) if is_unpacked else None
            )
        return descriptors

    def _find_blob(
        self, chain: ChainId, layer: Descriptor, depth: int, lease: Lease
    ) -> Descriptor | None:
        """Return the layer's blob if stored, else another image's of the same chain, or None.

        The other image's blob is added to `lease`.
        """
        if self.content.has(layer.digest):
            return layer
        other = self._find_in_other_images(chain, depth)
        if other is None:
            return None
        lease.add_content(other.digest)
        return other if self.content.has(other.digest) else None

    def _find_in_other_images(self, chain: ChainId, depth: int) -> Descriptor | None:
        """Return the blob at `depth` of any stored image that has this chain id there."""
        for image in self.images.list():
            chains = list_chain_ids(image.spec)
            if depth < len(chains) and chains[depth] == chain:
                return image.layers[depth]
        return None

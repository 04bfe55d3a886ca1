"""Unpack layer blobs into committed snapshots.

Each layer is extracted into its own stage, independently of its parents. Missing layers are
therefore extracted in parallel, and one commit makes the whole chain visible. Diff IDs are verified
against the config, so an image has only the layers that its ID commits to.
"""

import threading
from collections.abc import MutableMapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from weakref import WeakValueDictionary

from sampan.errors import DataLoss, InvalidArgument
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import ChainId, Digest, compute_chain_ids
from sampan.store.content import ContentStore
from sampan.store.ingest import IngestedLayer
from sampan.store.layer_verifier import LayerVerifier
from sampan.store.leases import Lease
from sampan.store.snapshots import Snapshotter, StagedLayer, Usage
from sampan.store.trees.apply import extract

MAX_PARALLEL_EXTRACTIONS = 2  # decompression is CPU-bound, and writing is disk-bound


class LayersMismatch(InvalidArgument):
    def __init__(self, *, diff_ids: int, layers: int) -> None:
        super().__init__(
            f"layers from manifest don't match image configuration: expected {diff_ids},"
            f" got {layers}"
        )


class Unpacker:
    """Thread-safe. Concurrent callers that unpack the same chain are serialized."""

    def __init__(
        self, content: ContentStore, snapshotter: Snapshotter, verifier: LayerVerifier
    ) -> None:
        self._verifier = verifier
        self._content = content
        self._snapshotter = snapshotter
        self._locks: WeakValueDictionary[ChainId, threading.Lock] = WeakValueDictionary()
        self._locks_lock = threading.Lock()

    def ensure_unpacked(
        self,
        diff_ids: Sequence[Digest],
        layers: Sequence[Descriptor],
        *,
        lease: Lease,
        staged: MutableMapping[Digest, IngestedLayer] | None = None,
    ) -> Usage:
        """Extract and commit the missing layers of a stack; return its total size.

        `staged` has layers that were extracted on arrival, by diff id. Used entries are removed
        from `staged`; the caller drops the others.

        Adds the chain to `lease`. Raises LayersMismatch if the two lists differ in length,
        BlobNotFound, and DataLoss for a wrong diff ID, even if that layer is already unpacked.
        """
        if len(diff_ids) != len(layers):
            raise LayersMismatch(diff_ids=len(diff_ids), layers=len(layers))
        if not diff_ids:
            return Usage(0, 0)
        chain = compute_chain_ids(diff_ids)
        # Lease before checking which layers exist, so that gc can't remove one afterwards.
        for chain_id in chain:
            lease.add_snapshot(chain_id)
        for diff_id in diff_ids:
            if staged and diff_id in staged:
                self._verifier.record(diff_id, staged[diff_id].digest)
        first = self._find_first_missing(chain)
        if first < len(chain):
            with self._locks_lock:
                lock = self._locks.setdefault(chain[first], threading.Lock())
            with lock:
                self._unpack_missing(diff_ids, layers, {} if staged is None else staged)
        for diff_id, layer in zip(diff_ids, layers, strict=True):
            self._verifier.check(diff_id, layer)
        return self._snapshotter.get_chain_usage(chain[-1])

    def _find_first_missing(self, chain: Sequence[ChainId]) -> int:
        """Return the index of the lowest missing layer; all above it are missing too."""
        for index in range(len(chain), 0, -1):
            if self._snapshotter.exists(chain[index - 1]):
                return index
        return 0

    def _unpack_missing(
        self,
        diff_ids: Sequence[Digest],
        layers: Sequence[Descriptor],
        staged: MutableMapping[Digest, IngestedLayer],
    ) -> None:
        """Stage the missing layers in parallel and commit them; drop the stages on failure.

        A layer in `staged` is taken out of it and used, instead of being extracted.
        """
        chain = compute_chain_ids(diff_ids)
        # Check again: another thread may have unpacked layers while we waited for the lock.
        first = self._find_first_missing(chain)
        ready: dict[int, StagedLayer] = {}
        to_drop: list[StagedLayer] = []

        def prepare_layer(index: int) -> None:
            parent = chain[index - 1] if index else None
            ingested = staged.pop(diff_ids[index], None)  # a diff id may occur twice in a stack
            if ingested is not None:
                staged_layer = StagedLayer(ingested.stage, chain[index], parent, ingested.usage)
            else:
                staged_layer = self._stage_layer(
                    layers[index], diff_ids[index], chain[index], parent
                )
            to_drop.append(staged_layer)
            ready[index] = staged_layer

        try:
            with ThreadPoolExecutor(MAX_PARALLEL_EXTRACTIONS, thread_name_prefix="unpack") as pool:
                for future in [
                    pool.submit(prepare_layer, index) for index in range(first, len(chain))
                ]:
                    future.result()
            self._snapshotter.commit_stages([ready[index] for index in sorted(ready)])
        except BaseException:
            for layer in to_drop:
                self._snapshotter.drop_stage(layer.stage)
            raise

    def _stage_layer(
        self, layer: Descriptor, diff_id: Digest, chain_id: ChainId, parent: ChainId | None
    ) -> StagedLayer:
        """Extract the layer's blob into a new staging directory, and verify its diff id.

        Raises DataLoss for a mismatch. The stage is dropped on any failure.
        """
        stage = self._snapshotter.create_stage()
        try:
            with self._content.open(layer.digest) as blob:
                extracted = extract(blob, stage.path)
            _check_diff_id(extracted.diff_id, diff_id)
            self._verifier.record(diff_id, layer.digest)
        except BaseException:
            self._snapshotter.drop_stage(stage)
            raise
        return StagedLayer(stage, chain_id, parent, Usage(extracted.size_bytes, extracted.inodes))


def _check_diff_id(actual: Digest | None, expected: Digest) -> None:
    """Raise DataLoss unless the diff IDs are equal."""
    if actual != expected:
        raise DataLoss(f"layer has diff id {actual}, expected {expected}")

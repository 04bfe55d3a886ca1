"""Mark-and-sweep garbage collection of unreferenced blobs and snapshots.

The roots are images (config, manifest, layer blobs and chains), everything reachable from named
root manifests, pruned images in the trash, the snapshots that `list_active` returns, and all
leases.

The mark phase reads the roots once. The sweep checks and removes each candidate under the lease
lock, so an operation that leases an object and then finds it present can rely on it. The content
store applies its own limits to partial downloads.

The candidates are everything on disk or, after a removal, only the parts that it released.
"""

import threading
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from sampan.oci.digest import Digest
from sampan.store.content import BlobNotFound
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.metadata import Documents
from sampan.store.removal import remove_tree
from sampan.store.snapshots import Snapshot
from sampan.store.storage import StoreUser

# Snapshots in one commit: it must fit into the log's reserve (lib/sqlite_reserve.py).
_UNLINK_BATCH_SIZE = 32
_DELETE_THREADS = 4  # for deleting files; each thread waits for the file system's journal


class CollectedGarbage(Struct, frozen=True):
    blobs: int
    snapshots: int
    freed_bytes: int


class GarbageCollector(StoreUser, kw_only=True):
    """Deletes unreferenced blobs and snapshots. Thread-safe; collections are serialized.

    `list_active` names the active snapshots in use (containers, build steps). `layer_documents` are
    documents whose ids are diff ids; a full collection removes those of layers that no image has.
    """

    list_active: Callable[[], Iterable[str]]
    layer_documents: Sequence[Documents] = ()
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def collect(self, *, only_released: bool = False) -> CollectedGarbage:
        """Delete unreferenced blobs and snapshots, and expired partial downloads. Blocks.

        `only_released` considers only released parts, and skips the `layer_documents`.
        """
        with self._lock, self.leases.collecting():
            # List the candidates before marking, so that nothing created in between is swept.
            released = set(filter(self._exists, self.images.uses.take_released()))
            if only_released:
                keys = [
                    resource.removeprefix(LAYER_PREFIX)
                    for resource in released
                    if resource.startswith(LAYER_PREFIX)
                ]
                candidates = list(map(self.snapshots.get, keys))
                digests = [
                    Digest(resource)
                    for resource in released
                    if not resource.startswith(LAYER_PREFIX)
                ]
            else:
                candidates = list(self.snapshots.walk())
                digests = list(self.content.list())
            snapshots_by_key: dict[str, Snapshot] = {
                snapshot.key: snapshot for snapshot in candidates
            }
            marked = self._mark([*digests, *(LAYER_PREFIX + key for key in snapshots_by_key)])
            # A full collection also retains everything that root manifests reach now.
            marked.update(() if only_released else self.images.root_manifests.walk_all())
            removed, snapshot_bytes = self._sweep_snapshots(snapshots_by_key, marked)
            blobs, blob_bytes = self._sweep_content(digests, marked)
            # Parts that a lease protected remain candidates for the next collection.
            self.images.uses.release(list(filter(self._exists, released - marked)))
            self.content.clean_partial()
            if not only_released:
                self._sweep_documents()
        return CollectedGarbage(blobs, removed, snapshot_bytes + blob_bytes)

    def _exists(self, part: str) -> bool:
        """Return whether a part exists: a snapshot if it has `LAYER_PREFIX`, else a blob."""
        if part.startswith(LAYER_PREFIX):
            return self.snapshots.exists(part.removeprefix(LAYER_PREFIX))
        return self.content.has(Digest(part))

    def _mark(self, parts: Iterable[str]) -> set[str]:
        """Return a set of referenced parts that includes every referenced member of `parts`.

        It also has all active snapshots and the parts of pruned images, but does not consider
        leases.
        """
        marked = {
            *(LAYER_PREFIX + key for key in self.list_active()),
            *self.images.uses.count(parts),
        }
        # Read pruned images last: a prune copies an image there before deleting its row.
        return marked.union(
            *(pruned_image.parts for pruned_image in self.images.pruned.read_all().values())
        )

    def _sweep_documents(self) -> None:
        """Delete the `layer_documents` of layers that no image has."""
        for documents in (self.images.verifier.documents, *self.layer_documents):
            if unused := set(documents.list_ids("")):
                for image in self.images.list():
                    unused.difference_update(image.spec.rootfs.diff_ids)
            if unused:
                documents.remove_many(unused)

    def _sweep_snapshots(
        self, snapshots_by_key: Mapping[str, Snapshot], marked: set[str]
    ) -> tuple[int, int]:
        """Remove snapshots that nothing marked or leased needs; return their number and bytes."""
        retained: set[str] = set()
        for key, snapshot in snapshots_by_key.items():
            if LAYER_PREFIX + key in marked or self._is_leased(snapshot):
                retained.update(_list_lineage(snapshot, snapshots_by_key))
        garbage = [snapshot for key, snapshot in snapshots_by_key.items() if key not in retained]
        # Children first, because a snapshot with children cannot be deleted.
        garbage.sort(
            key=lambda snapshot: len(_list_lineage(snapshot, snapshots_by_key)), reverse=True
        )
        removed: dict[str, Path] = {}
        deletions = []
        # The pool starts no thread until there is work.
        with ThreadPoolExecutor(_DELETE_THREADS, "gc") as threads:
            for start in range(0, len(garbage), _UNLINK_BATCH_SIZE):
                unlinked = self._unlink(garbage[start : start + _UNLINK_BATCH_SIZE])
                removed |= unlinked
                deletions += [threads.submit(_remove_files, path) for path in unlinked.values()]
        for future in deletions:
            future.result()
        return len(removed), sum(snapshots_by_key[key].usage.size_bytes for key in removed)

    def _is_leased(self, snapshot: Snapshot) -> bool:
        return self.leases.covers_snapshot(snapshot.key, snapshot.created_ns)

    def _unlink(self, garbage: Sequence[Snapshot]) -> dict[str, Path]:
        """Unregister the unleased snapshots; return their directories to delete, by key."""
        with self.leases.lock:
            return self.snapshots.unlink(
                [snapshot.key for snapshot in garbage if not self._is_leased(snapshot)]
            )

    def _sweep_content(self, digests: Iterable[Digest], marked: set[str]) -> tuple[int, int]:
        """Remove the blobs that are neither marked nor leased; return their number and bytes."""
        removed = freed = 0
        for digest in digests:
            if digest not in marked:
                size = self._remove_blob(digest)
                removed += size is not None
                freed += size or 0
        return removed, freed

    def _remove_blob(self, digest: Digest) -> int | None:
        """Remove the blob and return its size, or None if it is leased or already gone."""
        with self.leases.lock, suppress(BlobNotFound):
            if self.leases.covers_content(digest, self.content.committed_ns(digest)):
                return None
            size = self.content.size(digest)
            self.content.remove(digest)
            return size
        return None


def _remove_files(path: Path) -> None:
    """Remove a directory tree, ignoring errors."""
    with suppress(OSError):  # the next startup removes what remains
        remove_tree(path)


def _list_lineage(snapshot: Snapshot, snapshots_by_key: Mapping[str, Snapshot]) -> list[str]:
    """Return the keys of a snapshot and of its ancestors in the mapping."""
    lineage: list[str] = []
    current: Snapshot | None = snapshot
    while current is not None:
        lineage.append(current.key)
        parent = current.parent
        current = None if parent is None else snapshots_by_key.get(parent)
    return lineage

"""Mark-and-sweep garbage collection of unreferenced blobs and snapshots.

The roots are images (config, manifest, layer blobs and chains), everything reachable from named
root manifests, pruned images in the trash, the snapshots that `active` returns, and all leases.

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
from sampan.store.image_uses import LAYER
from sampan.store.metadata import Documents
from sampan.store.removal import remove_tree
from sampan.store.snapshots import Snapshot
from sampan.store.storage import StoreUser

_AT_ONCE = 32  # snapshots in one commit: it must fit into the log's reserve (lib/sqlitespare.py)
_THREADS = 4  # for deleting files; each thread waits for the file system's journal


class CollectedGarbage(Struct, frozen=True):
    blobs: int
    snapshots: int
    freed_bytes: int


class GarbageCollector(StoreUser, kw_only=True):
    """Deletes unreferenced blobs and snapshots. Thread-safe; collections are serialized.

    `active` names the active snapshots in use (containers, build steps). `by_layer` are documents
    whose ids are diff ids; a full collection removes those of layers that no image has.
    """

    active: Callable[[], Iterable[str]]
    by_layer: Sequence[Documents] = ()
    _running: threading.Lock = field(default_factory=threading.Lock)

    def collect(self, *, only_released: bool = False) -> CollectedGarbage:
        """Delete unreferenced blobs and snapshots, and expired partial downloads. Blocks.

        `only_released` considers only released parts, and skips the `by_layer` documents.
        """
        with self._running, self.leases.collecting():
            # List the candidates before marking, so that nothing created in between is swept.
            released = set(filter(self._is_here, self.images.uses.take_released()))
            if only_released:
                keys = [
                    resource.removeprefix(LAYER)
                    for resource in released
                    if resource.startswith(LAYER)
                ]
                candidates = list(map(self.snapshots.get, keys))
                digests = [
                    Digest(resource) for resource in released if not resource.startswith(LAYER)
                ]
            else:
                candidates, digests = list(self.snapshots.walk()), list(self.content.list())
            everything: dict[str, Snapshot] = {snapshot.key: snapshot for snapshot in candidates}
            marked = self._mark([*digests, *(LAYER + key for key in everything)])
            marked.update(() if only_released else self.images.tops.reachable())  # late documents
            removed, snapshot_bytes = self._sweep_snapshots(everything, marked)
            blobs, blob_bytes = self._sweep_content(digests, marked)
            # Parts that a lease protected remain candidates for the next collection.
            self.images.uses.release(list(filter(self._is_here, released - marked)))
            self.content.clean_partial()
            if not only_released:
                self._sweep_documents()
        return CollectedGarbage(blobs, removed, snapshot_bytes + blob_bytes)

    def _is_here(self, part: str) -> bool:
        if part.startswith(LAYER):
            return self.snapshots.exists(part.removeprefix(LAYER))
        return self.content.has(Digest(part))

    def _mark(self, parts: Iterable[str]) -> set[str]:
        """Return a set of referenced parts that includes every referenced member of `parts`."""
        marked = {*(LAYER + key for key in self.active()), *self.images.uses.count(parts)}
        # Read pruned images last: a prune copies an image there before deleting its row.
        return marked.union(
            *(pruned_image.parts for pruned_image in self.images.pruned.read_all().values())
        )

    def _sweep_documents(self) -> None:
        """Delete the `by_layer` documents of layers that no image has."""
        for documents in self.by_layer:
            if unused := set(documents.identifiers("")):
                for image in self.images.list():
                    unused.difference_update(image.spec.rootfs.diff_ids)
            if unused:
                documents.remove_many(unused)

    def _sweep_snapshots(
        self, everything: Mapping[str, Snapshot], marked: set[str]
    ) -> tuple[int, int]:
        """Remove snapshots that nothing marked or leased needs; return their number and bytes."""
        kept: set[str] = set()
        for key, snapshot in everything.items():
            if LAYER + key in marked or self._is_leased(snapshot):
                kept.update(_list_lineage(snapshot, everything))
        doomed = [snapshot for key, snapshot in everything.items() if key not in kept]
        # Children first, because a snapshot with children cannot be deleted.
        doomed.sort(key=lambda snapshot: len(_list_lineage(snapshot, everything)), reverse=True)
        gone: dict[str, Path] = {}
        emptying = []
        with ThreadPoolExecutor(_THREADS, "gc") as threads:  # starts none before there is work
            for first in range(0, len(doomed), _AT_ONCE):
                unlinked = self._unlink(doomed[first : first + _AT_ONCE])
                gone |= unlinked
                emptying += [threads.submit(_remove_files, path) for path in unlinked.values()]
        for future in emptying:
            future.result()
        return len(gone), sum(everything[key].usage.size_bytes for key in gone)

    def _is_leased(self, snapshot: Snapshot) -> bool:
        return self.leases.covers_snapshot(snapshot.key, snapshot.created_ns)

    def _unlink(self, doomed: Sequence[Snapshot]) -> dict[str, Path]:
        """Unregister the unleased snapshots; return their directories to delete, by key."""
        with self.leases.lock:
            return self.snapshots.unlink(
                [snapshot.key for snapshot in doomed if not self._is_leased(snapshot)]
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
    with suppress(OSError):  # the next startup removes what remains
        remove_tree(path)


def _list_lineage(snapshot: Snapshot, everything: Mapping[str, Snapshot]) -> list[str]:
    """Return the keys of a snapshot and of its ancestors in the mapping."""
    lineage: list[str] = []
    following: Snapshot | None = snapshot
    while following is not None:
        lineage.append(following.key)
        parent = following.parent
        following = None if parent is None else everything.get(parent)
    return lineage

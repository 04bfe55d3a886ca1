"""The stores of one engine as a set, for the many classes that work with several of them.

puller = Puller(**storage.stores, resolver=..., events=...)
"""

from pathlib import Path
from typing import TypedDict

from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.oci.digest import Digest
from sampan.store.content import ContentStore
from sampan.store.disk import measure_allocated
from sampan.store.image_uses import LAYER_PREFIX
from sampan.store.images import ImageStore
from sampan.store.leases import Leases
from sampan.store.metadata import Database, Documents
from sampan.store.snapshots import Snapshotter
from sampan.store.unpack import Unpacker


class Stores(TypedDict):
    content: ContentStore
    snapshots: Snapshotter
    images: ImageStore
    leases: Leases
    unpacker: Unpacker
    workers: Workers


class StoreUser(BaseComponent, kw_only=True):
    """Base class for users of the stores. Run the stores' blocking calls in `workers`."""

    content: ContentStore
    snapshots: Snapshotter
    images: ImageStore
    leases: Leases
    unpacker: Unpacker
    workers: Workers

    @property
    def stores(self) -> Stores:
        return Stores(
            content=self.content,
            snapshots=self.snapshots,
            images=self.images,
            leases=self.leases,
            unpacker=self.unpacker,
            workers=self.workers,
        )

    def measure_part(self, part: str) -> int:
        """Return the disk space of a layer or blob (image_uses.py); 0 if it is not stored."""
        if part.startswith(LAYER_PREFIX):
            return self.snapshots.measure_allocated(part.removeprefix(LAYER_PREFIX))
        return measure_allocated(self.content.path(Digest(part)))


class Storage(StoreUser, kw_only=True):
    database: Database

    def open_documents(self, kind: str) -> Documents:
        """Return the database's collection of documents of one kind."""
        return Documents(self.database, kind)


def open_stores(
    database: Database, content_dir: Path, snapshots_dir: Path, workers: Workers
) -> Storage:
    """Open the stores, and remove the unfinished work of a crashed process. Blocks."""
    blobs = ContentStore(content_dir)
    layers = Snapshotter(snapshots_dir, database)
    blobs.clean_ingest()
    blobs.clean_partial()
    layers.recover()
    images = ImageStore(database, blobs)
    return Storage(
        database=database,
        content=blobs,
        snapshots=layers,
        images=images,
        leases=Leases(),
        unpacker=Unpacker(blobs, layers, images.verifier),
        workers=workers,
    )

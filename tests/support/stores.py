"""The stores, and the verbs on images, in a folder and without a daemon."""

import asyncio

from sampan.engine.events import EventLog
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.inspect import ImageInspector
from sampan.engine.images.listing import ImageListing
from sampan.engine.images.platforms import PlatformViews
from sampan.engine.images.prune import ImagePruner
from sampan.engine.images.prune_exclusions import PruneExclusions
from sampan.engine.images.remote.fetch_layers import LayerFetcher
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.remote.push import Pusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.engine.images.remote.url_archive import ArchiveFetchLimits, RemoteArchives
from sampan.engine.images.remove import ImageRemover
from sampan.engine.images.tag import Tagger
from sampan.engine.images.tar import Importer, Loader, Saver
from sampan.engine.images.users import ImageUser
from sampan.engine.trash.rules import parse_limits
from sampan.engine.trash.store import Trash
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.lib.concurrency.workers import Workers
from sampan.logs.archive import LogArchive
from sampan.oci import image_config
from sampan.oci.digest import compute_chain_ids, sha256_of
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec, RootFS
from sampan.oci.reference import parse_reference
from sampan.registry.client import Registries
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistrySettings
from sampan.store.gc import GarbageCollector
from sampan.store.metadata import Database
from sampan.store.snapshots import Usage
from sampan.store.storage import open_stores
from support.tarballs import make_tar, once


def open_storage(root):
    root.mkdir(exist_ok=True)
    return open_stores(
        Database(root / "sampan.db"), root / "content", root / "snapshots", Workers()
    )


class Users:
    """Containers as the image use cases see them: image id -> users."""

    def __init__(self):
        self.by_image = {}
        self.removal_lock = asyncio.Lock()

    def use(self, image, container_id, *, running=False):
        self.by_image.setdefault(image.id, []).append(ImageUser(container_id, running))

    def list_users(self, image):
        return self.by_image.get(image, [])

    def list_used(self):
        return set(self.by_image)


class ImageEngine:
    def __init__(self, root, settings=None, garbage=None):
        self.root = root
        storage = open_storage(root)
        self.database = storage.database
        self.stores = storage.stores
        vars(self).update(stores := storage.stores)
        self.log = EventLog()
        self.users = Users()
        self.events = ImageEvents(self.log)
        self.garbage = garbage or GarbageCollector(**stores, list_active=tuple)
        self.registries = Registries(settings or RegistrySettings())
        self.trash = Trash(
            documents=storage.open_documents("trash"),
            snapshots=self.snapshots,
            containers_dir=root / "containers",
            directory=root / ".trash",
            logs=LogArchive(root / "logs"),
            limits=parse_limits({}),
            workers=self.workers,
        )
        self.sweeper = TrashSweeper(**stores, trash=self.trash, garbage=self.garbage)
        platforms = PlatformViews(**stores, users=self.users)
        self.listing = ImageListing(**stores, platforms=platforms, users=self.users)
        self.inspector = ImageInspector(**stores, platforms=platforms)
        self.tagger = Tagger(images=self.images, events=self.events, workers=self.workers)
        telling = {**stores, "events": self.events}
        self.remover = ImageRemover(**telling, users=self.users, garbage=self.sweeper)
        self.spared = PruneExclusions(**stores, users=self.users)
        self.pruner = ImagePruner(
            **telling, remover=self.remover, exclusions=self.spared, users=self.users
        )
        archives = RemoteArchives(ArchiveFetchLimits(idle_s=0.5, max_bytes=1 << 20))
        self.importer = Importer(**telling, archives=archives, tagger=self.tagger)
        self.loader = Loader(**telling)
        self.saver = Saver(**telling)
        resolver = ManifestResolver(self.registries)
        self.puller = Puller(**telling, resolver=resolver, fetcher=LayerFetcher(**stores))
        pushed = PushedBlobs(storage.open_documents("pushed"))
        self.pusher = Pusher(**telling, registries=self.registries, pushed_blobs=pushed)

    async def close(self):
        await self.registries.close()
        self.database.close()

    async def add(self, name, files, **options):
        """Import an image of `files`."""
        repo, _, tag = name.rpartition(":")
        items = self.importer.import_(once(make_tar(files)), repo=repo, tag=tag, **options)
        (result,) = [item async for item in items]
        return self.images.get(result["status"])

    def leftovers(self):
        """Blobs, snapshot directories and unfinished writes on the disk."""
        return {
            "blobs": sorted(self.content.list()),
            "ingest": sorted(path.name for path in (self.root / "content/ingest").iterdir()),
            "layers": sorted(
                path.name for path in (self.root / "snapshots").iterdir() if path.name != "empty"
            ),
        }

    def layer(self, diff_ids, size_bytes):
        chains = compute_chain_ids(diff_ids)
        stage = self.snapshots.create_stage()
        parent = chains[-2] if len(chains) > 1 else None
        self.snapshots.commit_stage(stage, chains[-1], parent, Usage(size_bytes, 1))

    def image(self, *layers, parent=None, labels=None, created="2026-01-01T00:00:00Z", **config):
        """An image whose layers are named by their content: (text, size) each; None is empty."""
        base = parent.spec if parent else ImageSpec(architecture="amd64", os="linux")
        diff_ids = list(base.rootfs.diff_ids)
        history = list(base.history)
        for layer in layers:
            if layer is not None:
                diff_ids.append(sha256_of(layer[0].encode()))
                self.layer(diff_ids, layer[1])
            step = History(created=created, created_by=f"step {layer}", empty_layer=layer is None)
            history.append(step)
        spec = ImageSpec(
            architecture="amd64",
            os="linux",
            created=created,
            config=ImageRunConfig(Labels=labels, **config),
            rootfs=RootFS(diff_ids=tuple(diff_ids)),
            history=tuple(history),
        )
        size = (parent.size_bytes if parent else 0) + sum(layer[1] for layer in layers if layer)
        parent_id = parent.id if parent else None
        return self.images.add(image_config.encode(spec), (), size_bytes=size, parent=parent_id)

    def tag(self, image, *names):
        for name in names:
            self.images.tag(parse_reference(name), image.id)
        return image

    def seen(self):
        """Events so far: (action, actor, name)."""
        return [
            (event.action, event.actor_id, event.attributes.get("name"))
            for event in self.log.list_history(0)
        ]

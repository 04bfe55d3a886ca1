"""A real registry on loopback, and the image use cases over a store in a directory."""

import os
import socket
import subprocess
import time

from programs import program
from sampan.engine.events import EventLog
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.inspect import ImageInspector
from sampan.engine.images.new_layer import LayerAdder
from sampan.engine.images.platforms import PlatformViews
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.remote.push import Pusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.engine.images.remote.url_archive import RemoteArchives
from sampan.engine.images.remove import ImageRemover
from sampan.engine.images.tag import Tagger
from sampan.engine.images.tar import Importer, Loader, Saver
from sampan.lib.concurrency.workers import Workers
from sampan.registry.client import Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistrySettings
from sampan.store.content import ContentStore
from sampan.store.gc import GarbageCollector
from sampan.store.images import ImageStore
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver
from sampan.store.leases import Leases
from sampan.store.metadata import Database, Documents
from sampan.store.snapshots import Snapshotter
from sampan.store.unpack import Unpacker
from unit.engine.images.archives import make_tar, once

HTPASSWD = "me:$2b$05$Fkiw2K./OFDYZLrC3vTFeOnD5kwn3KFzmobphVCwLVuRsQ5lPeKvO\n"  # "secret"


class NoUsers:
    """Where there are no containers."""

    def users_of(self, image):
        return ()


class Server:
    """A docker-registry process on loopback."""

    def __init__(self, root, *, locked=False):
        self.storage = root / "storage"
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            self.port = probe.getsockname()[1]
        self.host = f"127.0.0.1:{self.port}"
        config = (
            f"version: 0.1\nlog: {{level: error}}\nhttp: {{addr: '{self.host}'}}\n"
            f"storage: {{delete: {{enabled: true}}, filesystem: "
            f"{{rootdirectory: '{self.storage}'}}}}\n"
        )
        if locked:
            (root / "htpasswd").write_text(HTPASSWD)
            config += f"auth: {{htpasswd: {{realm: r, path: '{root}/htpasswd'}}}}\n"
        (root / "config.yml").write_text(config)
        self._log = (root / "log").open("w")
        self._process = subprocess.Popen(
            [program("docker-registry"), "serve", root / "config.yml"],
            stdout=self._log,
            stderr=self._log,
        )
        self.pid = self._process.pid
        for _ in range(100):
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", self.port)) == 0:
                    return
            time.sleep(0.05)
        raise AssertionError("the registry doesn't come up")

    def blobs(self):
        """Files of stored blobs, largest first."""
        found = self.storage.glob("docker/registry/v2/blobs/**/data")
        return sorted(found, key=lambda path: -path.stat().st_size)

    def close(self):
        self._process.terminate()
        self._process.wait()
        self._log.close()


class Engine:
    """The image use cases over a store in a directory."""

    def __init__(self, root, settings=None):
        root.mkdir(exist_ok=True)
        self.root = root
        self.database = Database(root / "sampan.db")
        self.content = ContentStore(root / "content")
        self.images = ImageStore(self.database, self.content)
        self.snapshots = Snapshotter(root / "snapshots", self.database)
        self.leases = Leases()
        self.workers = Workers()
        self.log = EventLog()
        self.events = ImageEvents(self.log)
        self.collector = GarbageCollector(
            content=self.content,
            snapshotter=self.snapshots,
            images=self.images,
            leases=self.leases,
            active=lambda: (),
        )
        unpacker = Unpacker(self.content, self.snapshots)
        common = {"images": self.images, "events": self.events, "workers": self.workers}
        stored = {"content": self.content, "leases": self.leases}
        self.registries = Registries(settings or RegistrySettings())
        self.puller = Puller(
            snapshots=self.snapshots,
            unpacker=unpacker,
            resolver=ManifestResolver(self.registries),
            **common,
            **stored,
        )
        self.pusher = Pusher(
            registries=self.registries,
            pushed=PushedBlobs(Documents(self.database, "pushed-blob")),
            **common,
            **stored,
        )
        self.tagger = Tagger(**common)
        platforms = PlatformViews(images=self.images, content=self.content, users=NoUsers())
        self.inspector = ImageInspector(
            platforms=platforms, images=self.images, snapshots=self.snapshots, workers=self.workers
        )
        self.remover = ImageRemover(
            snapshots=self.snapshots, users=NoUsers(), garbage=self.collector, **common
        )
        self.importer = Importer(
            layers=LayerAdder(
                images=self.images, snapshots=self.snapshots, workers=self.workers, **stored
            ),
            archives=RemoteArchives(),
            tagger=self.tagger,
            events=self.events,
            workers=self.workers,
        )
        loader = ImageLoader(
            content=self.content,
            snapshotter=self.snapshots,
            images=self.images,
            unpacker=unpacker,
            leases=self.leases,
        )
        self.loader = Loader(loader=loader, images=self.images, events=self.events)
        self.saver = Saver(saver=ImageSaver(self.content), content=self.content, **common)

    async def close(self):
        await self.registries.close()
        self.database.close()

    async def add(self, name, files, **options):
        """Import an image of `files`."""
        repo, _, tag = name.rpartition(":")
        items = self.importer.import_(once(make_tar(files)), repo=repo, tag=tag, **options)
        (found,) = [item async for item in items]
        return self.images.get(found["status"])

    def leftovers(self):
        """Blobs, snapshot directories and unfinished writes on the disk."""
        return {
            "blobs": sorted(self.content.list()),
            "ingest": sorted(path.name for path in (self.root / "content/ingest").iterdir()),
            "layers": sorted(
                path.name for path in (self.root / "snapshots").iterdir() if path.name != "empty"
            ),
        }


random_bytes = os.urandom


async def pulled(engine, name, tag="", credentials=ANONYMOUS, **options):
    items = engine.puller.pull(name, tag=tag, credentials=credentials, **options)
    return [item async for item in items]


async def pushed(engine, name, tag="", credentials=ANONYMOUS):
    return [item async for item in engine.pusher.push(name, tag=tag, credentials=credentials)]


async def removed(engine, name):
    found = await engine.remover.remove(name)
    return [item.Untagged or item.Deleted for item in found]


def texts(items):
    return [item.get("status", "") for item in items]

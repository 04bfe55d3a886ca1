"""The wiring of images, their registries and their routes."""

from collections.abc import Callable
from pathlib import Path

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.engine.images.commit import ContainerCommit
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.inspect import ImageInspector
from sampan.engine.images.listing import ImageListing
from sampan.engine.images.new_layer import LayerAdder
from sampan.engine.images.platforms import PlatformViews
from sampan.engine.images.prune import ImagePruner
from sampan.engine.images.remote.distribution import DistributionInspector
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.remote.push import Pusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.engine.images.remote.search import ImageSearch
from sampan.engine.images.remote.url_archive import RemoteArchives
from sampan.engine.images.remove import ImageRemover
from sampan.engine.images.steps import BuildSteps
from sampan.engine.images.tag import Tagger
from sampan.engine.images.tar import Importer, Loader, Saver
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.lib.user_places import find_base_folder
from sampan.lib.web.proxies import read_proxies
from sampan.registry.client import Registries
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistrySettings
from sampan.server.routers.images import ImagesRouter
from sampan.server.routers.transfers import TransfersRouter
from sampan.server.routes import EngineRoute
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver

CERTIFICATES = Path("/etc/docker/certs.d")  # where users of registries keep them already


def _find_certificates(config: DaemonConfig, environment: dict[str, str]) -> Path:
    """Return the folder of registries' certificates; a rootless engine has the account's own."""
    if config.rootless:
        return Path(find_base_folder("CONFIG", environment), "docker/certs.d")
    return CERTIFICATES


def make_registry_settings(config: DaemonConfig, environment: dict[str, str]) -> RegistrySettings:
    return RegistrySettings(
        insecure=config.insecure_registries,
        mirrors=config.registry_mirrors,
        mirrors_of=config.registries,
        default=config.default_registry,
        certs_dir=_find_certificates(config, environment),
        max_downloads=config.max_concurrent_downloads,
        max_uploads=config.max_concurrent_uploads,
        max_attempts=config.max_download_attempts,
        proxies=read_proxies(environment),
    )


class ImageWiring:
    """The verbs on images, made in the order in which they need each other."""

    def __init__(self, core: Core, registries: Registries) -> None:
        self._core, self._registries = core, registries
        storage, workers = core.storage, core.workers
        images, content, snapshots = storage.images, storage.content, storage.snapshots
        self._events = events = ImageEvents(core.events)
        self.sweeper = TrashSweeper(
            trash=core.trash, images=images, garbage=core.collector, workers=workers
        )
        self._steps = BuildSteps(storage.documents("buildcache"))
        self._platforms = PlatformViews(images=images, content=content, users=core.image_users)
        self._layers = LayerAdder(
            images=images,
            content=content,
            snapshots=snapshots,
            leases=storage.leases,
            workers=workers,
        )
        self.tagger = Tagger(images=images, events=events, workers=workers)
        self.listing = ImageListing(
            images=images,
            platforms=self._platforms,
            steps=self._steps,
            snapshots=snapshots,
            users=core.image_users,
            workers=workers,
        )
        self._make_transfers()
        self.committer = ContainerCommit(
            images=images,
            snapshots=snapshots,
            layers=self._layers,
            tagger=self.tagger,
            events=events,
            workers=workers,
        )
        self.saver = Saver(
            images=images,
            saver=ImageSaver(content),
            content=content,
            events=events,
            workers=workers,
        )
        loader = ImageLoader(
            content=content,
            snapshotter=snapshots,
            images=images,
            unpacker=storage.unpacker,
            leases=storage.leases,
        )
        self.loader = Loader(loader=loader, images=images, events=events)

    def _make_transfers(self) -> None:
        """Create the image puller and pusher, and store them as attributes."""
        storage, workers, events = self._core.storage, self._core.workers, self._events
        self.puller = Puller(
            images=storage.images,
            content=storage.content,
            snapshots=storage.snapshots,
            unpacker=storage.unpacker,
            leases=storage.leases,
            resolver=ManifestResolver(self._registries),
            events=events,
            workers=workers,
        )
        self.pusher = Pusher(
            images=storage.images,
            content=storage.content,
            leases=storage.leases,
            registries=self._registries,
            pushed=PushedBlobs(storage.documents("pushed")),
            events=events,
            workers=workers,
        )

    def make_routes(self, list_kept: Callable[[], set[str]]) -> list[EngineRoute]:
        """Return the routes of images; prunes pass over the images that `list_kept` returns."""
        core, events, workers = self._core, self._events, self._core.workers
        images, snapshots, users = core.storage.images, core.storage.snapshots, core.image_users
        remover = ImageRemover(
            images=images,
            snapshots=snapshots,
            users=users,
            events=events,
            garbage=self.sweeper,
            workers=workers,
        )
        self.pruner = ImagePruner(
            images=images,
            remover=remover,
            steps=self._steps,
            list_needed=self.sweeper.list_needed_images,
            users=users,
            events=events,
            workers=workers,
            list_kept=list_kept,
        )
        inspector = ImageInspector(
            images=images, platforms=self._platforms, snapshots=snapshots, workers=workers
        )
        importer = Importer(
            layers=self._layers,
            archives=RemoteArchives(),
            tagger=self.tagger,
            events=events,
            workers=workers,
        )
        names = ImagesRouter(
            listing=self.listing,
            inspector=inspector,
            tagger=self.tagger,
            remover=remover,
            pruner=self.pruner,
            searcher=ImageSearch(registries=self._registries),
            distribution=DistributionInspector(resolver=ManifestResolver(self._registries)),
        )
        transfers = TransfersRouter(
            puller=self.puller,
            importer=importer,
            pusher=self.pusher,
            loader=self.loader,
            saver=self.saver,
        )
        return [*names.routes(), *transfers.routes()]

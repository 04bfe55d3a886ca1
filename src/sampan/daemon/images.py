"""The wiring of images, their registries and their routes."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from pathlib import Path

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.core import Core
from sampan.daemon.jobs import list_job_images
from sampan.engine.images.commit import ContainerCommit
from sampan.engine.images.events import ImageEvents
from sampan.engine.images.inspect import ImageInspector
from sampan.engine.images.listing import ImageListing
from sampan.engine.images.platforms import PlatformViews
from sampan.engine.images.prune import ImagePruner
from sampan.engine.images.prune_exclusions import PruneExclusions
from sampan.engine.images.remote.distribution import DistributionInspector
from sampan.engine.images.remote.fetch_layers import LayerFetcher
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.remote.push import Pusher
from sampan.engine.images.remote.pushed_blobs import PushedBlobs
from sampan.engine.images.remote.search import ImageSearch
from sampan.engine.images.remote.url_archive import RemoteArchives
from sampan.engine.images.remove import ImageRemover
from sampan.engine.images.tag import Tagger
from sampan.engine.images.tar import Importer, Loader, Saver
from sampan.engine.trash.sweeper import TrashSweeper
from sampan.lib.web.proxies import read_proxies
from sampan.lib.xdg import find_base_directory
from sampan.registry.client import Registries
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistrySettings
from sampan.server.routers.images import ImagesRouter
from sampan.server.routers.transfers import TransfersRouter
from sampan.server.routes import EngineRoute

CERTS_DIR = Path("/etc/docker/certs.d")  # Docker's location, so existing certificates work


def _find_certs_dir(config: DaemonConfig, environment: dict[str, str]) -> Path:
    """Return /etc/docker/certs.d, or `docker/certs.d` in a rootless user's config directory."""
    if config.rootless:
        return Path(find_base_directory("CONFIG", environment), "docker/certs.d")
    return CERTS_DIR


def make_registry_settings(config: DaemonConfig, environment: dict[str, str]) -> RegistrySettings:
    """Return the registry settings of the configuration, with the proxies of `environment`."""
    return RegistrySettings(
        insecure=config.insecure_registries,
        mirrors=config.registry_mirrors,
        mirrors_of=config.registries,
        default=config.default_registry,
        certs_dir=_find_certs_dir(config, environment),
        max_downloads=config.max_concurrent_downloads,
        max_uploads=config.max_concurrent_uploads,
        max_attempts=config.max_download_attempts,
        proxies=read_proxies(environment),
    )


class ImageWiring:
    """Builds the image operations in dependency order."""

    def __init__(self, core: Core, registries: Registries) -> None:
        self._core = core
        self._registries = registries
        storage = core.storage
        workers = core.workers
        images = storage.images
        stores = storage.stores
        self._events = events = ImageEvents(core.events)
        self.sweeper = TrashSweeper(**stores, trash=core.trash, garbage=core.collector)
        self._platforms = PlatformViews(**stores, users=core.image_users)
        self.tagger = Tagger(images=images, events=events, workers=workers)
        self.listing = ImageListing(**stores, platforms=self._platforms, users=core.image_users)
        self.committer = ContainerCommit(**stores, tagger=self.tagger, events=events)
        self.saver = Saver(**stores, events=events)
        self.loader = Loader(**stores, events=events)
        self.fetcher = LayerFetcher(**stores)
        self.puller = Puller(
            **stores, resolver=ManifestResolver(registries), fetcher=self.fetcher, events=events
        )
        self.pusher = Pusher(
            **stores,
            registries=registries,
            pushed_blobs=PushedBlobs(storage.open_documents("pushed")),
            events=events,
        )

    def make_routes(
        self,
        map_replaced: Callable[[], Mapping[str, int]],
        list_cached: Callable[[], Iterable[str]],
        list_swarm_images: Callable[[], Iterable[str]],
    ) -> list[EngineRoute]:
        """Return the image routes and set `pruner`. See PruneExclusions for the arguments."""
        events = self._events
        stores = self._core.storage.stores
        users = self._core.image_users
        remover = ImageRemover(**stores, users=users, events=events, garbage=self.sweeper)
        trash = self._core.trash
        exclusions = PruneExclusions(
            **stores,
            users=users,
            list_cached=list_cached,
            list_job_images=partial(list_job_images, self._core),
            list_swarm_images=list_swarm_images,
            map_replaced=map_replaced,
            measure_max_bytes=lambda: trash.measure_max_bytes() * (trash.measure_spare_bytes() > 0),
        )
        self.pruner = ImagePruner(
            **stores, remover=remover, exclusions=exclusions, users=users, events=events
        )
        inspector = ImageInspector(**stores, platforms=self._platforms)
        importer = Importer(**stores, archives=RemoteArchives(), tagger=self.tagger, events=events)
        images_router = ImagesRouter(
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
        return [*images_router.routes(), *transfers.routes()]

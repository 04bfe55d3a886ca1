"""Wires the stores, container registry and event log that all operations share."""

from collections.abc import Sequence

from msgspec import Struct

from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.instance import Instance
from sampan.engine.containers.claims.claims import DataClaims, make_claims
from sampan.engine.containers.live import BackgroundTasks, LiveContainers
from sampan.engine.containers.operation import OperationDependencies
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.registry import DOCUMENT_KIND, ContainerRegistry
from sampan.engine.events import EventLog
from sampan.engine.images.users import ImageUser
from sampan.engine.info import ObjectCounts
from sampan.engine.trash.rules import parse_limits
from sampan.engine.trash.store import Trash
from sampan.lib.concurrency.workers import Workers
from sampan.logs.archive import LogArchive
from sampan.oci.digest import Digest
from sampan.store.gc import GarbageCollector
from sampan.store.images import ImageStore
from sampan.store.metadata import Database
from sampan.store.storage import Storage, open_stores
from sampan.volumes.store import VolumeStore


def open_storage(instance: Instance, workers: Workers) -> Storage:
    """Create the root directories, open the stores, and clean up incomplete writes.

    Blocks. Nothing else may use the data root yet: files that no record names are removed.
    """
    for path in (instance.data_root, instance.containers, instance.temporary):
        path.mkdir(parents=True, exist_ok=True, mode=0o700)
    instance.exec_root.mkdir(parents=True, exist_ok=True, mode=0o711)
    root = instance.data_root
    return open_stores(Database(instance.database), root / "content", root / "snapshots", workers)


class ContainerImageUsers:
    """Finds the containers that use an image, for image operations."""

    def __init__(self, registry: ContainerRegistry) -> None:
        self._registry = registry
        # The lock that is held while an image is removed.
        self.removal_lock = registry.image_removal_lock

    def list_users(self, image: Digest) -> Sequence[ImageUser]:
        return [
            ImageUser(container.id, container.state.running)
            for container in self._registry.list_image_users(image)
        ]

    def list_used(self) -> set[str]:
        return self._registry.list_images()


class Core(Struct, frozen=True):
    config: DaemonConfig
    instance: Instance
    storage: Storage
    workers: Workers
    events: EventLog
    containers: ContainerRegistry  # already loaded
    live: LiveContainers
    claims: DataClaims
    background: BackgroundTasks
    paths: ContainerPaths
    image_users: ContainerImageUsers
    collector: GarbageCollector
    trash: Trash

    @property
    def shared(self) -> OperationDependencies:
        """The arguments that every container operation takes."""
        return OperationDependencies(
            registry=self.containers,
            live=self.live,
            claims=self.claims,
            background=self.background,
            paths=self.paths,
            events=self.events,
            workers=self.workers,
        )


async def make_core(
    config: DaemonConfig,
    instance: Instance,
    storage: Storage,
    workers: Workers,
    *,
    uses_systemd_cgroups: bool,
) -> Core:
    """Load the container records, and create the objects that all operations share."""
    registry = ContainerRegistry(documents=storage.open_documents(DOCUMENT_KIND), workers=workers)
    await registry.load()
    trash = Trash(
        documents=storage.open_documents("trash"),
        snapshots=storage.snapshots,
        containers_dir=instance.containers,
        directory=instance.volumes / ".trash",
        logs=LogArchive(instance.data_root / "logs"),
        limits=parse_limits(config.trash),
        workers=workers,
    )
    live = LiveContainers()
    volume_store = VolumeStore(documents=storage.open_documents("volume"), root=instance.volumes)
    return Core(
        config=config,
        instance=instance,
        storage=storage,
        workers=workers,
        events=EventLog(),
        containers=registry,
        live=live,
        claims=make_claims(registry, live, workers, volume_store),
        background=BackgroundTasks(),
        paths=ContainerPaths(
            instance.data_root,
            instance.exec_root,
            instance.cgroup_parent,
            uses_systemd=uses_systemd_cgroups,
        ),
        image_users=ContainerImageUsers(registry),
        collector=GarbageCollector(
            **storage.stores,
            list_active=lambda: (
                trash.list_ids() | registry.list_claimed_snapshots() | trash.list_ids()
            ),
            layer_documents=[storage.open_documents("pushed")],
        ),
        trash=trash,
    )


def count_objects(registry: ContainerRegistry, images: ImageStore) -> ObjectCounts:
    """Count containers and images for /info.

    An image for several platforms counts once. Hidden containers are included. Paused containers
    don't count as running.
    """
    states = [container.state for container in registry.list_all()]
    paused = sum(state.paused for state in states)
    running = sum(state.running for state in states)
    return ObjectCounts(
        running=running - paused,
        paused=paused,
        stopped=len(states) - running,
        images=len(images.list_ids() - images.root_manifests.list_secondary_images()),
    )

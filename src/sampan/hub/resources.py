"""The resources that the registry, the pages and the background work of one hub share."""

from pathlib import Path

from sampan.hub.config import Config
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import SweepLock
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.storage.s3 import S3Driver
from sampan.hub.v2.disk_reserve import DiskRoom
from sampan.hub.v2.gc import Ages, GarbageCollector
from sampan.hub.v2.pulls import PullCounts
from sampan.hub.v2.uploads import BlobUploads
from sampan.lib.dataclass import dataclass
from sampan.lib.workers import Workers


@dataclass(frozen=True, slots=True)
class Ground:
    workers: Workers
    database: HubDatabase
    storage: StorageDriver
    collector: GarbageCollector
    pulls: PullCounts
    uploads: BlobUploads
    room: DiskRoom


def get_staging_folder(config: Config) -> Path:
    return config.root / "staging"


def open_storage(config: Config) -> StorageDriver:
    if config.storage:
        return S3Driver(config.storage, endpoint=config.s3_endpoint, region=config.s3_region)
    return FilesystemDriver(config.root)


def make_collector(
    config: Config, database: HubDatabase, storage: StorageDriver
) -> GarbageCollector:
    get_staging_folder(config).mkdir(exist_ok=True, mode=0o700)
    return GarbageCollector(
        database=database,
        storage=storage,
        staging=get_staging_folder(config),
        sweep=SweepLock(config.root / "sweep.lock", database),
        ages=Ages(config.lease_s, config.untagged_age_s, config.upload_age_s),
    )

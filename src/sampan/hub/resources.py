"""Make the storage and the garbage collector, for the hub and for `sampan hub gc`."""

from pathlib import Path

from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.locks import SweepLock
from sampan.hub.storage.driver import StorageDriver
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.hub.storage.s3 import S3Driver
from sampan.hub.v2.gc import HubGarbageCollector


def get_staging_directory(config: HubConfig) -> Path:
    return config.root / "staging"


def open_storage(config: HubConfig) -> StorageDriver:
    """Return the S3 driver if `config.storage` is set, otherwise the filesystem driver."""
    if config.storage:
        return S3Driver(config.storage, endpoint=config.s3_endpoint, region=config.s3_region)
    return FilesystemDriver(config.root)


def make_collector(
    config: HubConfig, database: HubDatabase, storage: StorageDriver
) -> HubGarbageCollector:
    """Build the hub's garbage collector, and create the staging directory if it is missing."""
    get_staging_directory(config).mkdir(exist_ok=True, mode=0o700)
    return HubGarbageCollector(
        database=database,
        storage=storage,
        staging=get_staging_directory(config),
        sweep_lock=SweepLock(config.root / "sweep.lock", database),
        lease_s=config.lease_s,
        untagged_age_s=config.untagged_age_s,
        upload_age_s=config.upload_age_s,
    )

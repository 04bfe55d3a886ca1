import subprocess
from contextlib import ExitStack, closing

import pytest

from sampan.engine.containers.claims.claims import make_claims
from sampan.engine.containers.live import BackgroundTasks, LiveContainers
from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.registry import ContainerRegistry
from sampan.engine.events import EventLog
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Database, Documents
from sampan.volumes.store import VolumeStore


@pytest.fixture
def database(tmp_path):
    with closing(Database(tmp_path / "db")) as opened:
        yield opened


@pytest.fixture
def registry(database):
    return ContainerRegistry(documents=Documents(database, "container"), workers=Workers())


@pytest.fixture
def paths(tmp_path):
    return ContainerPaths(tmp_path / "data", tmp_path / "exec")


@pytest.fixture
def shared(registry, paths, database):
    """What every verb of containers is made with."""
    own = {"live": LiveContainers(), "background": BackgroundTasks(), "events": EventLog()}
    store = VolumeStore(
        documents=Documents(database, "volume"), root=paths.containers_dir.parent / "volumes"
    )
    own["claims"] = make_claims(registry, own["live"], Workers(), store)
    return {"registry": registry, "paths": paths, "workers": Workers(), **own}


@pytest.fixture
def mount_tmpfs():
    """`mount_tmpfs(folder, *options)` mounts one until the test ends."""

    def mount(folder, *options):
        folder.mkdir(parents=True, exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", *options, "t", folder], check=True)
        mounted.callback(subprocess.run, ["umount", folder], check=True)

    with ExitStack() as mounted:
        yield mount

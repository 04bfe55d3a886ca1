"""A hub in the place of Docker Hub and docker.elastic.co, with stand-ins for their images.

scripts/offline-images makes them on an engine of ours and pushes them to a hub of ours; that hub's
root is kept below .cache/offline, for as long as neither the recipes nor the hub's tables change:

    .cache/offline/hub-KEY      as made, without accounts; every session works on a copy

As a program this module makes that root, so that no test has to wait for it.
"""

import asyncio
import fcntl
import hashlib
import json
import os
import shutil
import subprocess
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest

from integration.harness import ROOT, SAMPAN, Engine, running_engine
from integration.hub.hubs import Hub, running_hub
from sampan.hub.contents.scanner import Scanner
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.storage.filesystem import FilesystemDriver
from sampan.lib.concurrency.workers import Workers
from support.programs import CONDA

CACHE = ROOT / ".cache" / "offline"
OFFLINE_IMAGES = ROOT / "scripts" / "offline-images"
KEPT_S = 24 * 3600  # what other recipes made: a branch may want it again
PASSWORD = "ahoy-ahoy-7"
ACCOUNTS = ("miguelgrinberg", "manishsethis")
IMAGES = (
    "python:3.6-alpine",
    "python:3.14-alpine",
    "mysql/mysql-server:5.7",
    "docker.elastic.co/elasticsearch/elasticsearch-oss:6.1.1",
    "python:3-slim",
    "mongo:7",
    "ubuntu",
    "ubuntu:14.04",
    "nginx",
    "busybox",
    "hello-world",
)
needs_conda = pytest.mark.skipif(not CONDA.exists(), reason="scripts/setup found no conda-forge")


class Public(Hub):
    """Serves on `address`; each of ACCOUNTS has PASSWORD."""

    def __init__(self, home: Path) -> None:
        super().__init__(home, "--public-by-default")
        copy_root(self.root)

    def start(self) -> None:
        super().start()
        for name in ACCOUNTS:
            words = [SAMPAN, "hub", "user", "add", "--root", self.root, "--password-stdin", name]
            subprocess.run(words, input=PASSWORD, text=True, check=True)

    def options(self) -> list[str]:
        """Of a daemon that has this hub in the place of the public registries."""
        settings = self.home / "daemon.json"
        mirrors = {"docker.elastic.co": {"mirrors": [f"http://{self.address}"]}}
        settings.write_text(json.dumps({"default-registry": self.address, "registries": mirrors}))
        return ["--config-file", str(settings)]


def copy_root(target: Path) -> None:
    """Make `target` the root of a hub that has the images: links where files never change."""
    shutil.copytree(ensure_root(), target, copy_function=_copy)


def ensure_root() -> Path:
    made = CACHE / f"hub-{_key()}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with (CACHE / "lock").open("w") as lock:  # one of a run's processes makes them for all
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not made.exists():
            _make(made)
    return made


def make_images(engine: Engine, *words: str) -> None:
    """Run scripts/offline-images against the engine."""
    client = {"DOCKER_HOST": engine.host, "DOCKER_CONFIG": str(engine.home / "client")}
    subprocess.run(
        [OFFLINE_IMAGES, *words], env=os.environ | client, stdin=subprocess.DEVNULL, check=True
    )


def _copy(source: str, target: str) -> None:
    """Blobs never change: where the file system allows it they are the same files."""
    if "/blobs/" in source:
        with suppress(OSError):
            os.link(source, target)
            return
    shutil.copy2(source, target)


def _key() -> str:
    """Changes with what the images are made of, and with how the hub keeps them."""
    hasher = hashlib.sha256(f"{IMAGES} {shutil.which('micromamba')}".encode())
    kept = [OFFLINE_IMAGES, *(ROOT / "scripts" / "offline").rglob("*")]
    kept += [*(ROOT / "src/sampan/hub/db").rglob("*.py")]
    for path in sorted(path for path in kept if path.is_file()):
        hasher.update(path.read_bytes())
    return hasher.hexdigest()[:12]


def _make(made: Path) -> None:
    """Needs Debian's mirror, and a minute or two."""
    part = made.with_name(f"{made.name}.part-{os.getpid()}")
    part.mkdir()
    try:
        with running_hub(part) as hub, running_engine(busybox=False) as engine:
            make_images(engine, "--push", hub.address, *IMAGES)
        _scan(hub.root)
        hub.root.rename(made)
    finally:
        shutil.rmtree(part)
    for old in CACHE.glob("hub-*"):  # sessions work on copies
        if old.stat().st_mtime < time.time() - KEPT_S:
            shutil.rmtree(old)


def _scan(root: Path) -> None:
    """List the images' packages once, or each session's hub would."""
    workers = Workers()
    with closing(HubDatabase(make_default_url(root), workers)) as database:
        asyncio.run(Scanner(database, FilesystemDriver(root), workers).scan_new())


if __name__ == "__main__":
    ensure_root()

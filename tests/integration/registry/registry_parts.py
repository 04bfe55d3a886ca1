"""A real registry on loopback, and pulls and pushes as lists."""

import os
import socket
import subprocess
import time

from programs import program
from sampan.registry.keychain import ANONYMOUS

HTPASSWD = "me:$2b$05$Fkiw2K./OFDYZLrC3vTFeOnD5kwn3KFzmobphVCwLVuRsQ5lPeKvO\n"  # "secret"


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

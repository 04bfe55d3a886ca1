"""Fills an engine with what a busy machine has, as fast as its API allows.

Of every kind there are so many for each running container: four stopped containers, two images (a
layer of their own above a common one), two published ports. Networks are two for five of them;
every other container runs in one of those, the rest in the default network.
"""

import hashlib
import io
import json
import tarfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass

from integration.harness import BUSYBOX, Engine, busybox_rootfs

CLIENTS = 4


@dataclass(frozen=True, slots=True)
class Load:
    """How many of each there are."""

    running: int

    @property
    def stopped(self) -> int:
        return self.running * 4

    @property
    def images(self) -> int:
        return self.running * 2

    @property
    def networks(self) -> int:
        return self.running * 2 // 5

    def __str__(self) -> str:
        return f"{self.running} running"


def fill(
    engine: Engine, present: Load, wanted: Load, *, runs_stopped: bool = True
) -> Iterator[tuple[str, int]]:
    """Go from one load to the next, and yield each kind of object with the number added.

    Without `runs_stopped`, the stopped containers are only created, which is much faster.
    """
    images = range(present.images, wanted.images)
    engine.docker("load", "-q", stdin=archive_images(images), timeout=600)
    yield "image", len(images)
    networks = range(present.networks, wanted.networks)
    every(networks, lambda number: make_network(engine, number))
    yield "network", len(networks)
    stopped = range(present.stopped, wanted.stopped)
    add_stopped = start_container if runs_stopped else create_container
    every(stopped, lambda number: add_stopped(engine, stop_container(number)))
    yield "stopped container", len(stopped)
    running = range(present.running, wanted.running)
    every(running, lambda number: start_container(engine, run_container(number, wanted.networks)))
    yield "running container", len(running)


def every(items: Sequence[object], work: Callable[..., None]) -> None:
    with ThreadPoolExecutor(CLIENTS) as pool:
        for _ in pool.map(work, items):
            pass


def run_container(number: int, networks: int) -> dict[str, object]:
    network = f"growth-{number // 2 % networks}" if number % 2 and networks else "bridge"
    ports: dict[str, list[dict[str, str]]] = {"80/tcp": [{}], "81/tcp": [{}]}
    return {
        "Name": f"runs-{number}",
        "Config": {
            "Image": BUSYBOX,
            "Cmd": ["sleep", "1000000"],
            "Labels": {"growth": "runs"},
            "HostConfig": {"NetworkMode": network, "PortBindings": ports},
        },
    }


def stop_container(number: int) -> dict[str, object]:
    config = {"Image": BUSYBOX, "Cmd": ["true"], "HostConfig": {"NetworkMode": "none"}}
    return {"Name": f"ended-{number}", "Config": config}


def create_container(engine: Engine, container: dict[str, object]) -> None:
    post(engine, f"/containers/create?name={container['Name']}", container["Config"])


def start_container(engine: Engine, container: dict[str, object]) -> None:
    create_container(engine, container)
    engine.call("POST", f"/containers/{container['Name']}/start")


def make_network(engine: Engine, number: int) -> None:
    post(engine, "/networks/create", {"Name": f"growth-{number}"})


def post(engine: Engine, path: str, body: object) -> bytes:
    with closing(engine.http()) as connection:
        words = {"Content-Type": "application/json"}
        connection.request("POST", path, json.dumps(body), words)
        answer = connection.getresponse()
        told = answer.read()
        assert answer.status < 300, told.decode()
        return told


def archive_images(numbers: range) -> bytes:
    """What `docker save` would write of so many images."""
    base = busybox_rootfs()
    buffer = io.BytesIO()
    manifest = []
    with tarfile.open(fileobj=buffer, mode="w") as out:
        add(out, "base.tar", base)
        for number in numbers:
            layer = small_layer(number)
            config = {
                "architecture": "amd64",
                "os": "linux",
                "config": {"Cmd": ["sh"], "Labels": {"number": str(number)}},
                "rootfs": {"type": "layers", "diff_ids": [*digests(base, layer)]},
            }
            add(out, f"{number}.tar", layer)
            add(out, f"{number}.json", json.dumps(config).encode())
            names = {
                "Config": f"{number}.json",
                "RepoTags": [f"growth/{number}:latest"],
                "Layers": ["base.tar", f"{number}.tar"],
            }
            manifest.append(names)
        add(out, "manifest.json", json.dumps(manifest).encode())
    return buffer.getvalue()


def digests(*layers: bytes) -> Iterator[str]:
    for layer in layers:
        yield f"sha256:{hashlib.sha256(layer).hexdigest()}"


def small_layer(number: int) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        add(out, f"etc/number-{number}", f"{number}\n".encode())
    return buffer.getvalue()


def add(out: tarfile.TarFile, name: str, body: bytes) -> None:
    info = tarfile.TarInfo(name)
    info.size = len(body)
    out.addfile(info, io.BytesIO(body))

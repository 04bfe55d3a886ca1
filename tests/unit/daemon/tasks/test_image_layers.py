"""Copies of built images between two stores, through the manager's real routes."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sampan.daemon.tasks import image_layers
from sampan.daemon.tasks.controller import ContainerController
from sampan.daemon.tasks.image_layers import LayerQuery
from sampan.daemon.tasks.images import ARCHIVE_PATH, SharedImages
from sampan.engine.images.new_layer import LayerAdder
from sampan.errors import NotFound
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import History
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.model import Service
from sampan.swarm.peer import error_codec
from sampan.swarm.peer.client import KnownManagers, ManagerCaller
from sampan.swarm.retained_images import list_retained_images
from sampan.swarm.store.interface import Create
from simulation.objects import spec, task
from simulation.store import MemoryStore
from support.stores import ImageEngine
from support.tarballs import make_tar, once

TAG = "shop:latest"


def share(engine, caller=None):
    """Without a puller, so that asking a registry fails the test."""
    return SharedImages(
        engine.images, engine.content, None, engine.saver, engine.loader, engine.workers, caller
    )


class Link:
    """A manager, a node, and the node's client."""

    def __init__(self, directory):
        self.manager = ImageEngine(directory / "manager")
        self.node = ImageEngine(directory / "node")
        self.store = MemoryStore()
        self.shared = share(self.node, ManagerCaller(self, KnownManagers(["manager"])))
        self.role = "manager"
        self.is_old = False
        self.downloads = []
        self.alter_offer = lambda offer: offer

    async def _handle(self, path, query):
        call = SimpleNamespace(
            read_body=AsyncMock(return_value=query),
            node_id="node1",
            identity=SimpleNamespace(role=self.role),
            respond=self.alter_offer,
        )
        routes = share(self.manager).layers.make_routes(self.store)
        return await next(route for route in routes if route.path == path).handler(call)

    async def call(self, address, method, query):
        if self.is_old:
            raise error_codec.decode(b"404: Not Found")
        return await self._handle(method.path, query)

    @asynccontextmanager
    async def download(self, address, path, query, *, read_timeout_s):
        if path == ARCHIVE_PATH:
            yield self.manager.saver.save([TAG])
            return
        await self._handle(path, query)
        self.downloads.append(query.blob)
        yield once(self.manager.content.read(query.blob))

    async def build(self, content=b"1"):
        return await self.manager.add(TAG, {"base": content})

    def extend(self, image, content):
        layer = make_tar({"version": content})
        adder = LayerAdder(**self.manager.stores)
        return adder.create_from_writer(image, lambda out: out.write(layer), image.spec, History())

    async def fetch(self, image, task_id=""):
        return await self.shared.fetch_by_id(LayerQuery(image=image.id, task=task_id), TAG)

    async def assign(self, image_id, name="t1", **parts):
        assigned = task(name, image=TAG, ImageID=image_id, **parts)
        await self.store.apply(Create(assigned))
        return assigned


@pytest.fixture
def link(tmp_path):
    link = Link(tmp_path)
    yield link
    link.manager.database.close()
    link.node.database.close()


async def test_each_layer_is_sent_once(link):
    base = await link.build()
    first, second, third = (link.extend(base, version) for version in (b"1", b"2", b"3"))
    assert await asyncio.gather(*map(link.fetch, (first, first, second))) == [""] * 3
    assert len(link.downloads) == 3
    await link.fetch(third)
    assert link.downloads[3:] == [third.layers[-1].digest]
    assert link.node.images.resolve(TAG).id == third.id


async def test_a_newer_local_build_keeps_its_tag(link):
    image = await link.build()
    local = await link.node.add(TAG, {"local": b""})
    await link.fetch(image)
    assert await link.shared.has_image(image.id)
    assert link.node.images.resolve(TAG).id == local.id


@pytest.mark.parametrize("damage", ["config", "blob", "order"])
async def test_wrong_content_is_refused(link, damage):
    image = link.extend(await link.build(), b"2")
    if damage == "config":
        link.alter_offer = lambda offer: replace(offer, config=offer.config + b" ")
    elif damage == "order":
        link.alter_offer = lambda offer: replace(offer, blobs=offer.blobs[::-1])
    else:
        path = link.manager.content.path(image.layers[1].digest)
        path.chmod(0o600)
        path.write_bytes(make_tar({"version": b"3"}))
    assert "expected" in await link.fetch(image)
    assert not link.node.images.list()


async def test_only_a_task_may_use_the_disk_reserve(link, monkeypatch):
    monkeypatch.setattr(image_layers, "compute_reserve_bytes", lambda disk_bytes: disk_bytes)
    image = await link.build()
    assert "disk reserve" in await link.fetch(image)
    assert not link.downloads
    await link.assign(image.id)
    await link.fetch(image, "t1")
    assert await link.shared.has_image(image.id)


async def test_a_worker_gets_only_the_layers_of_its_own_tasks(link):
    link.role = "worker"
    own = await link.build()
    other = await link.build(b"2")
    await link.assign(own.id)
    await link.assign(other.id, "t2", node_id="node2")
    for task_id in ("", "t1", "t2"):
        await link.fetch(other, task_id)
    link.alter_offer = lambda offer: replace(offer, blobs=other.layers)
    await link.fetch(own, "t1")
    assert not link.downloads


async def test_an_older_manager_sends_an_archive(link):
    link.is_old = True
    image = await link.build()
    assert "upgrade" in await link.fetch(image)
    await link.fetch(image, "t1")
    assert await link.shared.has_image(image.id)


async def test_an_atomic_task_runs_its_build_or_nothing(link):
    async def pull(image_id, name):
        assigned = await link.assign(image_id, name, service_labels={"org.sampan.atomic": "true"})
        engine = SimpleNamespace(shared_images=link.shared, workers=link.node.workers)
        return await ContainerController(engine, assigned, None, Dependencies())._pull(TAG)

    await link.node.add(TAG, {"same name": b""})
    image = await link.build()
    assert await pull(image.id, "t1") == image.id
    with pytest.raises(NotFound, match="no manager has the deployed build"):
        await pull(sha256_of(b"lost"), "t2")


async def test_the_current_and_the_previous_build_are_retained():
    store = MemoryStore()
    built = Service(id="a", spec=spec(image=TAG, ImageID="2"), previous_spec=spec(ImageID="1"))
    await store.apply(Create(built), Create(Service(id="b", spec=spec("pulled"))))
    assert list_retained_images(store.tables) == {"2": TAG, "1": ""}

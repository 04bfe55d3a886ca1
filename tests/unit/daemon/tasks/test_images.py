"""Images that managers hand on: to whom, and what happens when one hasn't got it."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from sampan.daemon.tasks.images import SharedImages
from sampan.errors import NotFound
from sampan.lib.concurrency.workers import Workers
from sampan.swarm.image_sources import ImageQuery
from sampan.swarm.peer.client import KnownManagers, ManagerCaller
from sampan.swarm.store.interface import ObjectMissing
from simulation.store import MemoryStore
from unit.swarm.agent.fake_node import begin, task


class Client:
    """Managers by address: what each answers."""

    def __init__(self, archives):
        self.archives = archives

    @asynccontextmanager
    async def download(self, address, path, body, *, read_timeout_s):
        if self.archives[address] is None:
            raise NotFound("No such image: built:1")
        yield self.archives[address]


class Loader:
    def __init__(self):
        self.loaded = []

    async def load(self, chunks, *, quiet):
        self.loaded.append(chunks)
        yield {"error": "unexpected EOF"} if chunks == b"half" else {"stream": "Loaded"}


def test_the_first_manager_with_the_complete_image_is_enough():
    loader = Loader()
    archives = {"a": None, "b": b"half", "c": b"whole"}
    managers = KnownManagers(archives)
    managers.list_in_order = lambda: list(archives)
    images = SimpleNamespace(resolve=Mock(side_effect=NotFound("No such image")))
    handed = SharedImages(
        images, *[None] * 3, loader, Workers(), ManagerCaller(Client(archives), managers)
    )
    asyncio.run(handed.fetch_archive(task("t1")))
    assert loader.loaded == [b"half", b"whole"]


async def test_a_node_gets_the_images_of_its_own_tasks_only():
    store = MemoryStore()
    await begin(store, task("t1"))
    call = SimpleNamespace(read_body=AsyncMock(return_value=ImageQuery(task="t1")), node_id="node2")
    with pytest.raises(ObjectMissing):
        await SharedImages(*[None] * 6).make_archive_route(store).handler(call)

"""Damage, full disks and clients that leave."""

from contextlib import aclosing

import pytest

from integration.registry.registry_parts import pulled, pushed, random_bytes
from sampan.registry.keychain import ANONYMOUS

pytestmark = pytest.mark.anyio


async def test_a_client_that_leaves_stops_the_pull_and_leaves_nothing(
    registry, make_engine, monkeypatch
):
    maker = make_engine("maker")
    name = f"{registry.host}/l"
    await maker.add(f"{name}:x", {"f": random_bytes(4 << 20)})
    await pushed(maker, name, "x")
    await maker.close()

    engine = make_engine()
    async with aclosing(engine.puller.pull(name, tag="x", credentials=ANONYMOUS)) as items:
        async for item in items:
            if item["status"] == "Downloading":
                break
    assert engine.images.list() == []
    engine.garbage.collect()
    assert engine.leftovers() == {"blobs": [], "ingest": [], "layers": []}
    assert await pulled(engine, name, "x")

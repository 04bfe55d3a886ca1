"""Mirrors of single registries: used when whole, passed over when not, however late that shows."""

import os

import pytest

from integration.registry.registry_parts import pulled
from integration.scripted_registry import ScriptedRegistry, layer_tar
from sampan.registry.settings import RegistrySettings

pytestmark = pytest.mark.anyio

LAYER = layer_tar({"a": os.urandom(2 << 20)})


def fails(handler, _blob):
    handler.send_error(500)


def damaged(handler, blob):
    handler.begin(len(blob))
    handler.wfile.write(blob[:-20] + bytes(20))


def short(handler, blob):
    handler.begin(len(blob) // 2)
    handler.wfile.write(blob[: len(blob) // 2])


@pytest.mark.parametrize("fault", [None, fails, damaged, short])
async def test_content_missing_from_a_mirror_is_pulled_from_the_registry(make_engine, fault):
    with ScriptedRegistry() as registry, ScriptedRegistry() as mirror:
        name = registry.add("a/b", LAYER)
        mirror.add("a/b", LAYER)
        (digest,) = mirror.layers_of("a/b")
        if fault is not None:
            mirror.faults[digest] = fault
        mirrors = {registry.host: (f"http://{mirror.host}",)}
        engine = make_engine(settings=RegistrySettings(mirrors_of=mirrors, max_attempts=1))
        items = await pulled(engine, name)
        assert items[-1]["status"] == f"Status: Downloaded newer image for {name}"
        assert engine.images.resolve(name)
        assert mirror.fetched[digest]
        assert registry.fetched[digest] == (0 if fault is None else 1)

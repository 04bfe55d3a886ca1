"""Registries that stop in the middle of a blob delay their own pulls alone."""

import asyncio
import os
import threading
from contextlib import ExitStack

import pytest

from integration.registry.registry_parts import pulled, texts
from integration.scripted_registry import ScriptedRegistry, layer_tar

pytestmark = pytest.mark.anyio

# more connections than one host may have
PULLS = 24
LAYERS = 3


async def test_a_pull_is_not_blocked_by_stalled_pulls_of_the_same_image(make_engine):
    stalled = threading.Semaphore(0)
    released = threading.Event()

    def stall(handler, blob):
        handler.begin(len(blob))
        handler.wfile.write(blob[:100])
        handler.wfile.flush()
        stalled.release()
        released.wait(120)

    images = [[layer_tar({"f": os.urandom(999)}) for _ in range(LAYERS)] for _ in range(PULLS)]
    engine = make_engine()
    with ExitStack() as stack:
        good, *bad = (stack.enter_context(ScriptedRegistry()) for _ in range(3))
        stack.callback(released.set)
        waiting = []
        for number, layers in enumerate(images):
            registry = bad[number % 2]
            name = registry.add(f"app{number}", *layers)
            registry.faults.update(dict.fromkeys(registry.layers_of(f"app{number}"), stall))
            waiting.append(asyncio.create_task(pulled(engine, name)))
        for _ in range(PULLS * LAYERS):
            assert await asyncio.to_thread(stalled.acquire, timeout=60)
        items = await pulled(engine, good.add("app0", *images[0]))
        assert texts(items)[-1].startswith("Status: Downloaded newer image")
        assert not any(pull.done() for pull in waiting)
        for pull in waiting:
            pull.cancel()
        await asyncio.wait(waiting)
    await engine.close()

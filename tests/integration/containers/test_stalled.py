"""A start that hangs on a foreign disk, or a container that doesn't stop, delays nobody else."""

import asyncio
import threading

import pytest

from sampan.engine.containers.spec import mounts
from sampan.wire.filters import Filters

pytestmark = pytest.mark.anyio


async def test_starts_that_hang_on_a_bind_hold_up_no_other_container(world, monkeypatch, tmp_path):
    answers = threading.Event()

    def hang(binds):
        if binds:
            answers.wait(120)
        return []

    monkeypatch.setattr(mounts, "create_bind_sources", hang)

    hung = [await world.create("true", Binds=[f"{tmp_path}:/m", "v1:/v"]) for _ in range(3)]
    starts = [asyncio.create_task(world.starter.start(task)) for task in hung]
    try:
        other = await world.run("true")
        assert await world.ended(other) == 0
        assert len(await world.volumes.list_usage()) == 1
        assert (await world.remover.prune(Filters()))[0] == [other]
        assert not any(start.done() for start in starts)
    finally:
        answers.set()
        await asyncio.gather(*starts)


async def test_at_shutdown_a_container_waits_only_for_its_own_dependents(world):
    deaf = await world.run("sleep", "600", config={"StopTimeout": 600})
    owner = await world.run("sleep", "600", name="owner", config={"StopTimeout": 0})
    user = await world.run("sleep", "600", NetworkMode="container:owner", config={"StopTimeout": 0})
    stopping = asyncio.create_task(world.stopper.stop_all(60))
    await world.ended(owner)
    assert [event.actor_id for event in world.events.list_history(0) if event.action == "die"] == [
        user,
        owner,
    ]
    await world.stopper.force_kill(deaf)
    await stopping
    for identifier in (deaf, owner, user):  # no daemon ends here
        world.stopper.restarts.resume(identifier)

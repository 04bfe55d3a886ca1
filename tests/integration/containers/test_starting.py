"""What others ask of a container while it is being started, and who is started before whom."""

import asyncio

import pytest

from integration.containers.waiting import eventually
from sampan.engine.containers.registry import NoSuchContainer
from sampan.errors import Conflict
from sampan.wire.containers import RestartSettings

pytestmark = pytest.mark.anyio

ALWAYS = RestartSettings(Name="always")


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_a_start_that_is_underway_is_ended_by_whoever_asks(world, verb):
    identifier = await world.create("sleep", "60")
    starting = asyncio.create_task(world.starter.start(identifier))
    await asyncio.sleep(0)
    if verb == "stop":
        await world.stopper.stop(identifier, 0)
    else:
        await world.stopper.kill(identifier)
    await starting
    assert world.story(identifier)[-1] in {"stop", "die"}
    assert world.state(identifier).status == "exited"


async def test_a_container_that_is_being_started_is_removed_by_force_only(world):
    identifier = await world.create("sleep", "60")
    starting = asyncio.create_task(world.starter.start(identifier))
    await asyncio.sleep(0)
    with pytest.raises(Conflict, match="container is running"):
        await world.remover.remove(identifier)
    await starting
    restarting = asyncio.create_task(world.stopper.restart(identifier, 0))
    await eventually(lambda: not world.state(identifier).pid)
    await world.remover.remove(identifier, force=True)
    await asyncio.gather(restarting, return_exceptions=True)
    assert world.registry.find(identifier) is None


async def test_a_wait_that_comes_during_the_start_sees_its_run(world):
    identifier = await world.create("sh", "-c", "exit 3")
    starting = asyncio.create_task(world.starter.start(identifier))
    await asyncio.sleep(0)
    assert await world.ended(identifier) == 3
    await starting
    broken = await world.create("nosuch")
    starting = asyncio.create_task(world.starter.start(broken))
    await asyncio.sleep(0)
    assert await world.ended(broken) == 127
    await asyncio.gather(starting, return_exceptions=True)


async def test_containers_that_are_started_at_once_find_the_owner_of_their_network(world):
    shared = await world.create("sleep", "60", name="shared", NetworkMode="container:later")
    late = await world.create("sleep", "60", name="later")
    first = asyncio.create_task(world.starter.start(shared))
    await asyncio.sleep(0.05)
    await asyncio.gather(first, world.starter.start(late))
    await world.stopper.stop(shared, 0)
    await world.starter.start(shared)  # its files are those of a container known by name
    assert world.state(shared).status == "running"


async def test_after_a_reboot_owners_come_first_and_everybody_comes(world):
    async def run(name, **host):
        return await world.run("sleep", "60", name=name, RestartPolicy=ALWAYS, **host)

    # the owner isn't the oldest, and doesn't stay up at its first attempt
    later = await world.create(
        "sleep", "60", name="app", NetworkMode="container:vpn", RestartPolicy=ALWAYS
    )
    flaky = "test -e /up || { touch /up; sleep 60; }; test -e /twice || { touch /twice; exit 1; }"
    await world.run(
        "sh", "-c", f"{flaky}; sleep 60", name="vpn", IpcMode="shareable", RestartPolicy=ALWAYS
    )
    await world.starter.start(later)
    await run("sidecar", PidMode="container:app", IpcMode="container:vpn")
    await run("linked", Links=["vpn:v"])
    ring = [
        await world.create("true", name=one, NetworkMode=f"container:{two}", RestartPolicy=ALWAYS)
        for one, two in (("aa", "bb"), ("bb", "aa"))
    ]
    for one in ring:
        with pytest.raises(Conflict):
            await world.starter.start(one)
    world = await world.power_cut()
    names = ("vpn", "app", "sidecar", "linked")
    await eventually(lambda: all(world.state(name).status == "running" for name in names))


async def test_what_waits_for_its_owner_after_a_reboot_can_be_stopped(world):
    once = "test -e /up && exit 1; touch /up; sleep 60"
    await world.run("sh", "-c", once, name="vpn", RestartPolicy=ALWAYS)
    await world.run("sleep", "60", name="app", NetworkMode="container:vpn", RestartPolicy=ALWAYS)
    world = await world.power_cut()
    await world.stopper.stop("app", 0)
    await world.remover.remove("vpn", force=True)
    assert world.state("app").status == "exited"
    with pytest.raises(NoSuchContainer):
        await world.starter.start("app")

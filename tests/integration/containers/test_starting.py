"""What users ask of a container while it is started, also by its policy; who is started first."""

import asyncio

import pytest

from integration.containers.waiting import eventually
from sampan.engine.containers.registry import NoSuchContainer
from sampan.errors import Conflict
from sampan.wire.containers import RestartSettings

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("verb", ["stop", "kill"])
async def test_a_container_can_be_stopped_while_it_is_starting(world, verb):
    identifier = await world.create("sleep", "60")
    starting = await world.begin_start(identifier)
    await (world.stopper.stop(identifier, 0) if verb == "stop" else world.stopper.kill(identifier))
    await starting
    assert world.story(identifier)[-1] in {"stop", "die"}
    assert world.state(identifier).status == "exited"


async def test_a_container_that_is_being_started_is_removed_by_force_only(world):
    identifier = await world.create("sleep", "60")
    starting = await world.begin_start(identifier)
    with pytest.raises(Conflict, match="container is running"):
        await world.remover.remove(identifier)
    await starting
    restarting = asyncio.create_task(world.stopper.restart(identifier, 0))
    while world.state(identifier).pid and not restarting.done():  # noqa: ASYNC110 - no event
        await asyncio.sleep(0)  # the gap between two runs is too short for polling
    await world.remover.remove(identifier, force=True)
    await asyncio.gather(restarting, return_exceptions=True)
    assert world.registry.find(identifier) is None


async def test_a_wait_that_comes_during_the_start_sees_its_run(world):
    identifier = await world.create("sh", "-c", "exit 3")
    starting = await world.begin_start(identifier)
    assert await world.ended(identifier) == 3
    await starting
    broken = await world.create("nosuch")
    starting = await world.begin_start(broken)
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


async def test_after_a_reboot_all_containers_start_with_namespace_owners_first(world):
    async def run(name, **host):
        return await world.run("sleep", "60", name=name, restart="always", **host)

    # the owner isn't the oldest, and doesn't stay up at its first attempt
    later = await world.create(
        "sleep", "60", name="app", NetworkMode="container:vpn", restart="always"
    )
    flaky = "test -e /up || { touch /up; sleep 60; }; test -e /twice || { touch /twice; exit 1; }"
    script = f"{flaky}; sleep 60"
    await world.run("sh", "-c", script, name="vpn", IpcMode="shareable", restart="always")
    await world.starter.start(later)
    await run("sidecar", PidMode="container:app", IpcMode="container:vpn")
    await run("linked", Links=["vpn:v"])
    ring = [
        await world.create("true", name=first, NetworkMode=f"container:{two}", restart="always")
        for first, two in (("hen", "egg"), ("egg", "hen"))  # no id can begin with these names
    ]
    for name in ring:
        with pytest.raises(Conflict):
            await world.starter.start(name)
    world = await world.power_cut()
    names = ("vpn", "app", "sidecar", "linked")
    await eventually(lambda: all(world.state(name).status == "running" for name in names))


async def test_a_container_waiting_for_its_namespace_owner_after_a_reboot_can_be_stopped(world):
    once = "test -e /up && exit 1; touch /up; sleep 60"
    await world.run("sh", "-c", once, name="vpn", restart="always")
    await world.run("sleep", "60", name="app", NetworkMode="container:vpn", restart="always")
    world = await world.power_cut()
    await world.stopper.stop("app", 0)
    await world.remover.remove("vpn", force=True)
    assert world.state("app").status == "exited"
    with pytest.raises(NoSuchContainer):
        await world.starter.start("app")


async def test_on_failure_restarts_up_to_the_maximum_retry_count(world):
    policy = RestartSettings(Name="on-failure", MaximumRetryCount=2)
    identifier = await world.run("sh", "-c", "echo try; exit 1", RestartPolicy=policy)
    await eventually(lambda: world.story(identifier).count("die") == 3)
    await eventually(lambda: world.state(identifier).status == "exited")
    await asyncio.sleep(0.5)
    container = world.registry.get(identifier)
    assert (container.restart_count, container.state.exit_code) == (2, 1)
    assert world.log(identifier) == "try\ntry\ntry\n"
    fine = await world.run("true", RestartPolicy=policy)
    await eventually(lambda: world.state(fine).status == "exited")
    assert world.registry.get(fine).restart_count == 0


async def test_a_stop_at_any_point_of_a_restart_takes_effect(world):
    starts = {}
    for pause_s in (0, 0.01, 0.03, 0.06, 0.1, 0.15):
        identifier = await world.run("true", restart="always")
        await eventually(
            lambda container_id=identifier: world.story(container_id).count("die") >= 2
        )
        await asyncio.sleep(pause_s)
        await world.stopper.stop(identifier, 0)
        assert world.state(identifier).status == "exited"
        starts[identifier] = world.story(identifier).count("start")
    await asyncio.sleep(0.7)
    assert {start: world.story(start).count("start") for start in starts} == starts


@pytest.mark.parametrize("name", ["KILL", "TERM"])
async def test_kill_reaches_a_run_that_a_policy_is_just_starting(world, name):
    command = "trap exit TERM; test -e /again || { touch /again; exit 1; }; sleep 60 & wait"
    identifier = await world.run("sh", "-c", command, restart="always")
    await eventually(lambda: world.state(identifier).restarting)
    async with world.registry.lock(identifier):
        await asyncio.sleep(0.3)  # the pause is over: the start waits for the lock
        killing = asyncio.create_task(world.stopper.kill(identifier, name))
        await asyncio.sleep(0.1)
    await killing
    # A shell that is process 1 ignores a TERM which comes before its trap.
    assert world.state(identifier).status == "exited" or "kill" in world.story(identifier)[-2:]


@pytest.mark.parametrize("verb", ["stop", "kill", "remove"])
async def test_a_stop_or_removal_that_races_with_the_restart_policy_takes_effect(world, verb):
    identifier = await world.run("sh", "-c", "sleep 0.2; exit 1", restart="always")
    async with world.registry.lock(identifier):
        await asyncio.sleep(0.7)  # it has ended: what handles that waits for the lock
        if verb == "remove":
            wish = asyncio.create_task(world.remover.remove(identifier, force=True))
        else:
            wish = asyncio.create_task(getattr(world.stopper, verb)(identifier))
        await asyncio.sleep(0)
    await wish
    starts = world.story(identifier).count("start")
    await asyncio.sleep(0.7)
    assert world.story(identifier).count("start") == starts

"""Restart policies against the wishes of users: whoever stops a container has the last word."""

import asyncio

import pytest

from integration.containers.waiting import eventually
from sampan.wire.containers import RestartSettings

pytestmark = pytest.mark.anyio

ALWAYS = RestartSettings(Name="always")


async def test_on_failure_restarts_so_many_times(world):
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


@pytest.mark.parametrize("pause_s", [0, 0.01, 0.03, 0.06, 0.1, 0.15])
async def test_a_stop_at_any_moment_of_a_restart_holds(world, pause_s):
    identifier = await world.run("true", RestartPolicy=ALWAYS)
    await eventually(lambda: world.story(identifier).count("die") == 2)
    await asyncio.sleep(pause_s)
    await world.stopper.stop(identifier, 0)
    state = world.state(identifier)
    assert (state.status, state.restarting) == ("exited", False)
    starts = world.story(identifier).count("start")
    await asyncio.sleep(0.7)
    assert world.story(identifier).count("start") == starts


@pytest.mark.parametrize("name", ["KILL", "TERM"])
async def test_kill_reaches_a_run_that_a_policy_is_just_starting(world, name):
    command = "trap exit TERM; test -e /again || { touch /again; exit 1; }; sleep 60 & wait"
    identifier = await world.run("sh", "-c", command, RestartPolicy=ALWAYS)
    await eventually(lambda: world.state(identifier).restarting)
    async with world.registry.lock(identifier):
        await asyncio.sleep(0.3)  # the pause is over: the start waits for the lock
        killing = asyncio.create_task(world.stopper.kill(identifier, name))
        await asyncio.sleep(0.1)
    await killing
    await eventually(lambda: world.state(identifier).status == "exited")


@pytest.mark.parametrize("verb", ["stop", "kill", "remove"])
async def test_a_wish_that_is_being_written_while_a_policy_decides_holds(world, verb):
    identifier = await world.run("sh", "-c", "sleep 0.2; exit 1", RestartPolicy=ALWAYS)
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

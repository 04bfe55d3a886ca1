"""The counted pause for copies: nothing writes, nobody sees it, and no crash makes it last."""

import asyncio
from functools import partial

import pytest
from msgspec.structs import replace

from integration.containers.waiting import eventually
from sampan.engine.containers.claims import claims
from sampan.engine.containers.record import ROLE_STOP_FIRST, ReplacementState
from sampan.errors import Conflict
from sampan.volumes.mount_sources import DataLocation
from sampan.wire.containers import HealthConfig
from sampan.wire.execs import ExecCreate

pytestmark = pytest.mark.anyio

WRITE = ("sh", "-c", "trap exit TERM; while :; do echo x; usleep 10000; done")


def hold(world, *places):
    ids = [container.id for container in world.registry.list() if container.name != "other"]
    return world.shared["claims"].freeze_writers(places, ids)


async def is_writing(world, identifier):
    await asyncio.sleep(0.2)  # the monitor has what was written before
    before = world.log(identifier)
    await asyncio.sleep(0.2)
    return world.log(identifier) != before


async def await_writing(world, identifier):
    before = world.log(identifier)
    await eventually(lambda: world.log(identifier) != before)


async def test_a_freeze_is_invisible_and_lasts_until_the_last_holder_releases_it(world):
    health = {"Healthcheck": HealthConfig(Test=["CMD", "true"], Interval=10**7, Retries=1)}
    db = await world.run(*WRITE, config=health)
    other = await world.run(*WRITE, name="other")
    await eventually(lambda: world.state(db).health.status == "healthy")
    async with hold(world) as outer:
        async with hold(world):
            await await_writing(world, other)
        assert not await is_writing(world, db)
        assert (world.state(db).status, outer.pids) == ("running", {db: world.state(db).pid})
    await await_writing(world, db)
    assert not outer.failure
    assert not {"pause", "unpause", "health_status: unhealthy"} & set(world.story(db))


async def test_start_and_pause_wait_for_the_end_of_a_freeze(world, tmp_path):
    db = await world.run(*WRITE)
    paused = await world.run(*WRITE)
    await world.pauser.pause(paused)
    async with hold(world, DataLocation("data", tmp_path)):
        late = await world.create(*WRITE, Binds=[f"{tmp_path}/inside:/data"])
        verbs = world.starter.start(late), world.pauser.pause(db), world.pauser.unpause(paused)
        waiting = asyncio.gather(*verbs)
        assert not await is_writing(world, paused)
        assert (world.state(late).status, world.state(db).paused) == ("created", False)
    await waiting
    await await_writing(world, paused)
    await await_writing(world, late)
    async with hold(world):
        pass
    assert not await is_writing(world, db)


async def test_stop_waits_a_limited_time_for_a_freeze_and_kill_interrupts_it(world, monkeypatch):
    first, second, third = [await world.run(*WRITE) for _ in range(3)]
    async with hold(world) as held:
        stop = asyncio.create_task(world.stopper.stop(first))
        assert not await is_writing(world, first)
    await stop
    assert not held.failure
    monkeypatch.setattr(claims, "STOP_THAW_TIMEOUT_S", 0.1)
    for end in (partial(world.stopper.stop, second), partial(world.stopper.kill, third)):
        async with hold(world) as held:
            await end()
        assert held.failure.endswith("was stopped during the pause")
    assert world.state(second).exit_code != 137


async def test_a_freeze_of_the_old_or_new_container_waits_for_the_update(world):
    old = await world.create(*WRITE, name="db")
    new = await world.run(*WRITE, name="other")
    await world.registry.update(
        new, partial(replace, replacement=ReplacementState(ROLE_STOP_FIRST, old, "db"))
    )
    for chosen in (old, new):
        with pytest.raises(Conflict, match="db can't be paused: it is being updated"):
            async with world.shared["claims"].freeze_writers((), [chosen], 0.1):
                pass
    await world.registry.update(new, partial(replace, replacement=None))


@pytest.mark.parametrize("monitor_thaws", [True, False])
async def test_a_freeze_ends_when_the_daemon_exits(world, monitor_thaws):
    db = await world.run(*WRITE)
    task = world.live.get_task(db)
    if not monitor_thaws:  # as those of the first release
        task.pause = lambda **_: type(task).pause(task)
    holding = hold(world)
    await holding.__aenter__()
    await world.die()
    if monitor_thaws:
        await await_writing(world, db)
    after = await world.reborn()
    await await_writing(after, db)
    assert not after.state(db).frozen
    world.shared["claims"].freezes._frozen.clear()
    await holding.__aexit__(None, None, None)


async def test_a_restart_policy_waits_for_an_exclusive_claim_on_the_data(world, tmp_path):
    looping = await world.run("true", restart="always", Binds=[f"{tmp_path}:/data"])
    place = DataLocation("data", tmp_path)
    async with world.shared["claims"].claim_exclusive([place], "restored", excluded_ids=[looping]):
        await eventually(lambda: looping not in world.live.starts and not world.state(looping).pid)
        started_ns = world.state(looping).started_ns
        await eventually(lambda: looping not in world.starter.restarts._cancel_events)  # it is due
        await asyncio.sleep(0.5)
        assert world.state(looping).started_ns == started_ns
    await eventually(lambda: world.state(looping).started_ns != started_ns)
    await world.stopper.stop(looping)


async def test_an_exec_waits_for_the_end_of_a_freeze(world):
    db = await world.run(*WRITE)
    async with hold(world):
        creating = asyncio.create_task(world.execs.create(db, ExecCreate(Cmd=["true"])))
        await asyncio.wait([creating], timeout=0.3)
        assert not creating.done()
    await creating

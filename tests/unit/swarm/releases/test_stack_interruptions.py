"""Lost leaders, uncertain writes, cancellations and other clients during a stack's change."""

import asyncio

import pytest

from sampan.errors import Conflict, Unavailable
from sampan.swarm.control.image_ids import get_container
from sampan.swarm.model import Release
from sampan.swarm.releases.recovery import cancel_recovered_changes
from sampan.swarm.store.interface import NoQuorum
from sampan.wire.projects.stacks import StackChanged
from simulation.stacks import NAME, migration, service
from simulation.virtual import until


def app(migrate, api, web):
    return (
        migration(migrate),
        service("api", api, needs=["migrate"]),
        service("web", web, 2, needs=["api"]),
    )


async def replace_leaders(stack):
    """Replace the leader after each step of its progress."""
    with stack.swarm.store.watch() as commits:
        async for commit in commits:
            for event in commit.events:
                is_update = isinstance(event.item, Release) and event.old
                if is_update and event.old.status.runner == event.item.status.runner:
                    await stack.new_leader()


async def overlap_leaders(stack):
    while True:
        stack.add_deployer()
        await asyncio.sleep(2.5)
        await stack.new_leader()
        await asyncio.sleep(2.5)


async def lose_confirmations(stack):
    """Report every write of a step as failed, although it took effect."""
    store = stack.swarm.store
    apply = store.apply

    async def apply_unconfirmed(*changes):
        releases = [change.item for change in changes if isinstance(change.item, Release)]
        is_step = any(release.status.services for release in releases)
        revision = await apply(*changes)
        if is_step:
            raise NoQuorum
        return revision

    store.apply = apply_unconfirmed


@pytest.mark.parametrize("fault", [replace_leaders, overlap_leaders, lose_confirmations])
async def test_a_change_ends_the_same_whichever_leader_runs_it(stack, fault):
    await stack.deploy(*app("v1", "v1", "v1"))
    faults = asyncio.create_task(fault(stack))
    await stack.deploy(*app("v2", "v2", "v2"))
    serving = {task.id for task in stack["web"].running}
    assert "rolled back to release 2" in await stack.fail(*app("v2", "v3", "broken"))
    assert {task.id for task in stack["web"].running} == serving
    await stack.roll_back(To=1)
    faults.cancel()
    assert stack.list_starts("migrate") == ["v1", "v2"]
    assert stack.list_starts("api") == ["v1", "v2", "v3", "v2", "v1"]
    assert stack.states == ["done", "done", "failed", "done", "active"]


async def test_a_recovered_swarm_does_not_run_a_migration_that_may_have_run(stack):
    await stack.deploy(*app("v1", "v1", "v1"))
    stack.swarm.end_leader()  # as in a snapshot from before the migration's task was created
    deploy = await stack.begin(*app("v2", "v2", "v2"))
    await until(lambda: stack.images["migrate"] == "v2")
    await cancel_recovered_changes(stack.swarm.store, stack.swarm.clock.now_ns())
    await stack.new_leader()
    assert "its outcome is unknown" in await stack.await_result(deploy)
    await asyncio.sleep(30)
    assert (stack.list_starts("migrate"), stack.images["api"]) == (["v1"], "v1")


async def test_a_second_deploy_must_wait_and_plan_again(stack):
    deploy = await stack.begin(service("web"))
    await stack.begin(service("web"), Id=deploy, Last=0)  # a repeated request
    with pytest.raises(StackChanged):
        await stack.begin(service("web", "v2"))
    await stack.until_started("web", "v1")
    assert (stack.view.Running.Owner, stack.view.Running.Activity) == ("ann", "shop_web: Starting")
    await stack.await_result(deploy)
    with pytest.raises(StackChanged):
        await stack.begin(service("web", "v2"), Last=0)


async def test_ctrl_c_rolls_back_but_lets_a_migration_finish(stack):
    await stack.deploy(*app("v1", "v1", "v1"))
    for migrate, running, result in (("v1", "api", "rolled back"), ("v2", "migrate", "between")):
        deploy = await stack.begin(*app(migrate, "v2", "v2"))
        await stack.until_started(running, "v2")
        await stack.api.cancel(NAME, deploy, for_rollback=False)
        await stack.new_leader()
        assert result in await stack.await_result(deploy)
        assert stack.images == {"migrate": migrate, "api": "v1", "web": "v1"}
    await stack.deploy(*app("v2", "v2", "v2"))
    assert stack.list_starts("migrate") == ["v1", "v2"]


@pytest.mark.parametrize("hanging", ["migrate", "web"])
async def test_rollback_now_ends_a_change_that_hangs(stack, hanging):
    await stack.deploy(*app("v1", "v1", "v1"))
    serving = {task.id for task in stack["web"].running}
    deploy = await stack.begin(
        *app(**{"migrate": "v1", "api": "v2", "web": "v2", hanging: "hangs"})
    )
    await stack.until_started(hanging, "hangs")
    await asyncio.sleep(70)
    if hanging == "migrate":
        with pytest.raises(Conflict, match="the migration migrate is running"):
            await stack.api.cancel(NAME, deploy, for_rollback=True)
    assert (await stack.api.discard(NAME, force=False)).Migrating == [f"shop_{hanging}"]
    assert (await stack.api.discard(NAME, force=True)).Number == 2
    assert "was cancelled" in await stack.await_result(deploy)
    await stack.roll_back(Cancelled=2)
    assert set(stack.images.values()) == {"v1"}
    assert {task.id for task in stack["web"].wanted} == serving
    assert stack["migrate"].running == []


@pytest.mark.parametrize("name", ["api", "web"])
async def test_another_clients_update_cancels_the_change_and_remains(stack, name):
    await stack.deploy(*app("v1", "v1", "v1"))
    deploy = await stack.begin(*app("v1", "v2", "v2"))
    await stack.until_started("api", "v2")
    await stack.update(name, lambda old: service(name, "theirs", Labels=old.Labels).Spec)
    assert "another client has changed" in await stack.await_result(deploy)
    assert get_container(stack[name].record.spec).Image == "theirs"
    assert stack.view.Modified == [name]


async def test_a_stack_that_is_removed_during_its_deploy_stays_removed(stack):
    await stack.begin(*app("v1", "v1", "v1"))
    await stack.until_started("api", "v1")
    await asyncio.gather(*map(stack.services.remove, ["shop_migrate", "shop_api"]))
    await asyncio.sleep(30)
    assert (stack.images, stack.api.list()) == ({}, [])


async def test_a_manager_without_a_leader_reports_no_result(stack):
    deploy = await stack.begin(service("web", "hangs"))
    stack.has_leader = False
    with pytest.raises(Unavailable):
        await stack.await_result(deploy)

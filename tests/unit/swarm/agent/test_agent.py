"""Agents and dispatchers over a store in memory, in virtual time: cut, killed, moved."""

import asyncio
import random

import pytest
from msgspec.structs import replace

from sampan.swarm.messages import Assigned
from sampan.swarm.model import Node, NodeStatus, Secret, Task
from sampan.swarm.states import NodeState, TaskState, has_ended
from sampan.swarm.store.interface import Create, Remove, Update
from sampan.wire.services import FileTarget, SecretReference
from sampan.wire.swarm import SecretSpec
from unit.swarm.agent.fake_node import Manager, begin, status, task, until, wish


async def test_a_task_goes_its_way_and_waits_where_it_shall(world):
    await begin(world.store, task("t1", desired=TaskState.READY))
    world.start()
    await until(lambda: world.state("t1") == TaskState.READY)
    await asyncio.sleep(60)
    assert world.state("t1") == TaskState.READY
    await wish(world.store, "t1", TaskState.RUNNING)
    await until(lambda: world.state("t1") == TaskState.RUNNING)
    assert world.node.status.state == NodeState.READY
    assert world.node.description.hostname == "fake"
    world.machine.containers["t1"].end(3)
    await until(lambda: world.state("t1") == TaskState.FAILED)
    found = status(world.store, "t1")
    assert found.err == "task: non-zero exit (3)"
    assert found.container.exit_code == 3


async def test_a_missing_image_rejects_and_what_is_on_its_way_is_waited_for(world):
    world.machine.missing_images.add("gone")
    world.machine.not_yet.add("slow")
    await begin(world.store, task("t1", image="gone"), task("t2", image="slow"))
    world.start()
    await until(lambda: world.state("t1") == TaskState.REJECTED)
    assert status(world.store, "t1").err == "No such image: gone"
    await until(lambda: status(world.store, "t2").err != "")
    assert world.state("t2") == TaskState.PREPARING
    world.machine.not_yet.clear()
    await until(lambda: world.state("t2") == TaskState.RUNNING)
    assert status(world.store, "t2").err == ""


async def test_a_full_disk_rejects_what_is_new_and_keeps_what_runs(world):
    await world.run("t1")
    world.machine.disk_full = True
    await world.store.apply(Create(task("t2")))
    await until(lambda: world.state("t2") == TaskState.REJECTED)
    assert status(world.store, "t2").err == "no space left on device"
    world.machine.containers["t1"].end(1)
    await until(lambda: world.state("t1") == TaskState.FAILED)
    world.machine.disk_full = False
    await world.store.apply(Create(task("t3")))
    await until(lambda: world.state("t3") == TaskState.RUNNING)


async def test_a_wish_that_it_be_over_cuts_a_step_short(world):
    world.machine.not_yet.add("slow")
    await begin(world.store, task("t1", image="slow"))
    world.start()
    await until(lambda: world.state("t1") == TaskState.PREPARING)
    await wish(world.store, "t1", TaskState.SHUTDOWN)
    await until(lambda: world.state("t1") == TaskState.SHUTDOWN, 5)


async def test_a_node_that_is_cut_off_counts_as_down_and_goes_on(world):
    await world.run("t1", "t2")
    world.net.cut = True
    await until(lambda: world.node.status.state == NodeState.DOWN, 30)
    assert world.node.status.message == "heartbeat failure"
    assert world.machine.containers["t1"].running
    world.machine.containers["t2"].end(9)
    await asyncio.sleep(60)
    assert world.state("t2") == TaskState.RUNNING
    world.net.cut = False
    await until(lambda: world.node.status.state == NodeState.READY, 30)
    await until(lambda: world.state("t2") == TaskState.FAILED, 5)
    assert world.state("t1") == TaskState.RUNNING
    assert world.machine.containers["t1"].starts == 1


async def test_tasks_that_were_taken_away_meanwhile_are_removed(world):
    await world.run("t1", "t2")
    world.net.cut = True
    await asyncio.sleep(5)
    gone = world.store.tables.find(Task, "t1")
    await world.store.apply(Remove(gone))
    await asyncio.sleep(30)
    assert world.machine.containers["t1"].running
    world.net.cut = False
    await until(lambda: "t1" not in world.machine.containers, 30)
    await until(lambda: "t1" not in world.machine.documents, 5)
    assert world.machine.containers["t2"].running


@pytest.mark.parametrize("connected", [True, False])
async def test_a_restarted_agent_takes_up_what_runs(world, connected):
    await world.run("t1", "t2")
    await world.agent.kill()
    world.machine.containers["t2"].end(0)
    world.net.cut = not connected
    world.start()
    await asyncio.sleep(60)
    assert world.machine.containers["t1"].running
    world.net.cut = False
    await until(lambda: world.state("t2") == TaskState.COMPLETE, 30)
    assert world.state("t1") == TaskState.RUNNING
    assert world.machine.containers["t1"].starts == 1
    await wish(world.store, "t1", TaskState.SHUTDOWN)
    await until(lambda: world.state("t1") == TaskState.SHUTDOWN)
    assert not world.machine.containers["t1"].running


async def test_an_end_that_no_manager_heard_of_survives_a_restart(world):
    await world.run("t1")
    world.net.cut = True
    world.machine.containers["t1"].end(5)
    await asyncio.sleep(10)
    await world.agent.kill()
    world.machine.containers.clear()  # somebody cleaned up
    world.net.cut = False
    world.start()
    await until(lambda: world.state("t1") == TaskState.FAILED, 30)
    assert status(world.store, "t1").err == "task: non-zero exit (5)"


async def test_containers_of_a_former_life_go(world):
    await begin(world.store, task("t1"))
    await world.machine.controller(task("old"), None).prepare()
    world.start()
    await until(lambda: world.state("t1") == TaskState.RUNNING)
    assert set(world.machine.containers) == {"t1"}


async def test_a_manager_that_stops_hands_its_nodes_over(world):
    await begin(world.store, task("t1"))
    world.managers.append(Manager(world.store))
    states = []
    with world.store.watch() as commits:
        world.start()
        await until(lambda: world.state("t1") == TaskState.RUNNING)
        first, second = world.managers
        assert "node1" in await first.dispatcher.claims()
        await first.stop()
        await until(lambda: second.dispatcher.find_session("node1"), 3)
        await asyncio.sleep(60)
        world.store.close()
        async for commit in commits:
            states += [
                event.item.status.state for event in commit.events if isinstance(event.item, Node)
            ]
    assert set(states) == {NodeState.READY}
    assert world.node.status.state == NodeState.READY


async def test_a_manager_whose_etcd_is_silent_sends_its_nodes_elsewhere(world):
    world.managers.append(Manager(world.store))
    await world.run("t1")
    first, second = world.managers
    for _ in range(3):  # a busy moment is no reason
        first.is_store_silent = True
        await asyncio.sleep(3)
        first.is_store_silent = False
        await asyncio.sleep(2)
    assert first.dispatcher.find_session("node1")
    first.is_store_silent = True
    await until(lambda: second.dispatcher.find_session("node1"), 15)
    await asyncio.sleep(60)
    assert world.node.status.state == NodeState.READY


async def test_a_task_that_is_assigned_again_while_it_is_removed_is_not_lost(world):
    """As by managers one of which lags behind the other."""

    await world.run("t1")
    worker = world.agent.worker
    there = world.store.tables.find(Task, "t1")
    await worker.apply(Assigned(revision=1, complete=True))
    await worker.apply(Assigned(revision=2, complete=True, tasks=(there,)))
    await until(lambda: world.state("t1") == TaskState.FAILED, 30)
    assert "No such container" in status(world.store, "t1").err


async def test_a_node_that_was_declared_down_by_mistake_registers_anew(world):
    await world.run("t1")
    mark = world.node.status.since_ns
    down = NodeStatus(state=NodeState.DOWN, since_ns=mark + 1)
    await world.store.apply(Update(replace(world.node, status=down)))
    await until(lambda: world.node.status.state == NodeState.READY, 10)
    assert world.state("t1") == TaskState.RUNNING


async def test_an_orphan_is_stopped(world):
    await world.run("t1")
    world.net.cut = True
    await asyncio.sleep(30)
    there = world.store.tables.find(Task, "t1")
    orphaned = replace(there.status, state=TaskState.ORPHANED)
    await world.store.apply(Update(replace(there, status=orphaned)))
    world.net.cut = False
    await until(lambda: not world.machine.containers["t1"].running, 30)
    assert world.state("t1") == TaskState.ORPHANED


async def test_secrets_come_with_the_tasks_that_use_them_and_go_with_them(world):
    used = SecretReference(File=FileTarget(Name="a"), SecretID="s1", SecretName="a")
    await begin(
        world.store,
        Secret(id="s1", spec=SecretSpec(Name="a", Data="YQ==")),
        Secret(id="s2", spec=SecretSpec(Name="b", Data="Yg==")),
        task("t1", Secrets=[used]),
    )
    world.start()
    await until(lambda: world.state("t1") == TaskState.RUNNING)
    known = world.agent.worker._dependencies
    assert known.find_file("s1") is not None
    assert known.find_file("s2") is None
    await wish(world.store, "t1", TaskState.SHUTDOWN)
    await until(lambda: known.find_file("s1") is None)


@pytest.mark.parametrize("seed", range(12))
async def test_whatever_happens_no_task_is_lost_or_runs_twice(world, seed):
    """Random cuts, kills, ends and wishes; then peace, and all must be as it should."""

    chance = random.Random(seed)
    await begin(world.store)
    world.start()
    made: list[str] = []
    with world.store.watch() as commits:
        for _ in range(60):
            await _something(world, chance, made)
            await asyncio.sleep(chance.uniform(0, 6))
        world.net.cut = False
        await until(lambda: _settled(world), 200)
        world.store.close()
        last: dict[str, TaskState] = {}
        async for commit in commits:
            for event in commit.events:
                if isinstance(event.item, Task):
                    state = event.item.status.state
                    assert state >= last.get(event.item.id, TaskState.NEW)
                    last[event.item.id] = state
    starts = {key: one.starts for key, one in world.machine.containers.items()}
    assert all(count <= 1 for count in [*starts.values(), *world.machine.ended.values()])
    present = {one.id for one in world.store.tables.all(Task)}
    assert set(world.machine.containers) <= present
    assert len(made) > 5


async def _something(world, chance, made):
    tasks = world.store.tables.all(Task)
    match chance.randrange(8):
        case 0 | 1 | 2:
            made.append(f"t{len(made)}")
            desired = chance.choice([TaskState.READY, TaskState.RUNNING])
            await world.store.apply(Create(task(made[-1], desired=desired)))
        case 3 if tasks:
            chosen = chance.choice(tasks).id
            await wish(world.store, chosen, chance.choice([TaskState.RUNNING, TaskState.SHUTDOWN]))
        case 4 if world.machine.containers:
            container = chance.choice(list(world.machine.containers.values()))
            if container.running:
                container.end(chance.choice([0, 1]))
        case 5:
            world.net.cut = not world.net.cut
        case 6:
            await world.agent.kill()
            await asyncio.sleep(chance.uniform(0, 3))
            world.start()
        case 7 if tasks:
            chosen_task = chance.choice(tasks)
            if has_ended(chosen_task.status.state):
                await world.store.apply(Remove(chosen_task))


def _settled(world):
    """What the store says is what is wanted, and what is there."""
    for one in world.store.tables.all(Task):
        container = world.machine.containers.get(one.id)
        running = container is not None and container.running
        state, desired = one.status.state, one.desired_state
        if running != (state == TaskState.RUNNING):
            return False
        if not has_ended(state) and state != desired:
            return False
    stray = world.machine.containers.keys() - {one.id for one in world.store.tables.all(Task)}
    return world.node.status.state == NodeState.READY and not stray

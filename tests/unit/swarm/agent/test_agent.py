"""Agents and dispatchers over a store in memory, in virtual time: cut, killed, moved."""

import asyncio
import random

import pytest
from msgspec.structs import replace

from sampan.errors import NotFound
from sampan.swarm.agent.executor import DependencyNotReady
from sampan.swarm.messages import Assigned
from sampan.swarm.model import Node, NodeStatus, Secret, Task
from sampan.swarm.states import NodeState, TaskState, is_terminal_state
from sampan.swarm.store.interface import Create, Remove
from sampan.wire.swarm import SecretSpec
from simulation.objects import change, task
from simulation.virtual import until
from unit.swarm.agent.fake_node import Manager


async def list_states(world, commits, kind):
    """End the watch, and return (id, state) for each change of the objects of a kind."""
    world.store.close()
    items = [event.item async for commit in commits for event in commit.events]
    return [(item.id, item.status.state) for item in items if isinstance(item, kind)]


async def test_a_task_advances_up_to_its_desired_state(world):
    await world.begin(task("t1", desired=TaskState.READY))
    await world.until("t1", TaskState.READY)
    await asyncio.sleep(60)
    assert world.state("t1") == TaskState.READY
    await world.wish("t1", TaskState.RUNNING)
    await world.until("t1", TaskState.RUNNING)
    assert world.node.status.state == NodeState.READY
    assert world.node.description.hostname == "fake"
    world.machine.containers["t1"].end(3)
    status = await world.until("t1", TaskState.FAILED)
    assert (status.err, status.container.exit_code) == ("task: non-zero exit (3)", 3)


async def test_a_missing_image_rejects_a_task_and_pending_dependencies_are_awaited(world):
    world.machine.failures = {
        "gone": NotFound("No such image: gone"),
        "slow": DependencyNotReady("soon"),
    }
    await world.begin(task("t1", image="gone"), task("t2", image="slow"))
    assert (await world.until("t1", TaskState.REJECTED)).err == "No such image: gone"
    await until(lambda: world.task("t2").status.err != "")
    assert world.state("t2") == TaskState.PREPARING
    world.machine.failures.clear()
    assert (await world.until("t2", TaskState.RUNNING)).err == ""


async def test_a_full_disk_rejects_new_tasks_and_keeps_running_tasks(world):
    await world.run("t1")
    world.machine.disk_full = True
    await world.store.apply(Create(task("t2")))
    assert (await world.until("t2", TaskState.REJECTED)).err == "no space left on device"
    world.machine.containers["t1"].end(1)
    await world.until("t1", TaskState.FAILED)
    world.machine.disk_full = False
    await world.store.apply(Create(task("t3")))
    await world.until("t3", TaskState.RUNNING)


async def test_a_desired_state_of_shutdown_interrupts_the_current_step(world):
    world.machine.failures["slow"] = DependencyNotReady("soon")
    await world.begin(task("t1", image="slow"))
    await world.until("t1", TaskState.PREPARING)
    await world.wish("t1", TaskState.SHUTDOWN)
    await world.until("t1", TaskState.SHUTDOWN, 5)


async def test_a_partitioned_node_counts_as_down_and_keeps_running(world):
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
    await world.until("t2", TaskState.FAILED, 5)
    assert world.state("t1") == TaskState.RUNNING
    assert world.machine.starts["t1"] == 1


async def test_tasks_that_were_unassigned_meanwhile_are_removed(world):
    await world.run("t1", "t2")
    world.net.cut = True
    await asyncio.sleep(5)
    await world.store.apply(Remove(world.task("t1")))
    await asyncio.sleep(30)
    assert world.machine.containers["t1"].running
    world.net.cut = False
    await until(lambda: "t1" not in world.machine.containers, 30)
    await until(lambda: "t1" not in world.machine.documents, 5)
    assert world.machine.containers["t2"].running


@pytest.mark.parametrize("connected", [True, False])
async def test_a_restarted_agent_adopts_running_tasks(world, connected):
    await world.run("t1", "t2")
    await world.agent.kill()
    world.machine.containers["t2"].end(0)
    world.net.cut = not connected
    world.start()
    await asyncio.sleep(60)
    assert world.machine.containers["t1"].running
    world.net.cut = False
    await world.until("t2", TaskState.COMPLETE)
    assert world.state("t1") == TaskState.RUNNING
    assert world.machine.starts["t1"] == 1
    await world.wish("t1", TaskState.SHUTDOWN)
    await world.until("t1", TaskState.SHUTDOWN)
    assert not world.machine.containers["t1"].running


async def test_an_unreported_task_exit_survives_a_restart(world):
    await world.run("t1")
    world.net.cut = True
    world.machine.containers["t1"].end(5)
    await asyncio.sleep(10)
    await world.agent.kill()
    world.machine.containers.clear()  # somebody cleaned up
    world.net.cut = False
    world.start()
    assert (await world.until("t1", TaskState.FAILED)).err == "task: non-zero exit (5)"


async def test_containers_of_a_previous_swarm_membership_are_removed(world):
    await world.machine.create_controller(task("old"), None).prepare()
    await world.run("t1")
    assert set(world.machine.containers) == {"t1"}


async def test_a_manager_that_stops_hands_its_nodes_over(world):
    world.managers.append(Manager(world.store))
    await world.run("t1")
    first, second = world.managers
    assert "node1" in await first.dispatcher.list_sessions()
    with world.store.watch() as commits:
        await first.dispatcher.close()
        await first.die()
        await until(lambda: second.dispatcher.find_session("node1"), 3)
        await asyncio.sleep(60)
        assert set(await list_states(world, commits, Node)) == {("node1", NodeState.READY)}


async def test_a_manager_whose_etcd_is_unresponsive_redirects_its_nodes(world):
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
    there = world.task("t1")
    await worker.apply(Assigned(revision=1, complete=True))
    await worker.apply(Assigned(revision=2, complete=True, tasks=(there,)))
    await world.until("t1", TaskState.FAILED)
    assert "No such container" in world.task("t1").status.err


async def test_a_node_that_was_declared_down_by_mistake_registers_again(world):
    await world.run("t1")
    down = NodeStatus(state=NodeState.DOWN, since_ns=world.node.status.since_ns + 1)
    await change(world.store, world.node, status=down)
    await until(lambda: world.node.status.state == NodeState.READY, 10)
    assert world.state("t1") == TaskState.RUNNING


async def test_an_orphan_is_stopped(world):
    await world.run("t1")
    world.net.cut = True
    await asyncio.sleep(30)
    there = world.task("t1")
    await change(world.store, there, status=replace(there.status, state=TaskState.ORPHANED))
    world.net.cut = False
    await until(lambda: not world.machine.containers["t1"].running, 30)
    assert world.state("t1") == TaskState.ORPHANED


async def test_secrets_are_delivered_and_removed_with_the_tasks_that_use_them(world):
    secrets = [Secret(id=name, spec=SecretSpec(Name=name, Data="YQ==")) for name in ("s1", "s2")]
    await world.begin(*secrets, task(Secrets=[{"File": {"Name": "a"}, "SecretID": "s1"}]))
    await world.until("t1", TaskState.RUNNING)
    known = world.agent.worker._dependencies
    assert known.find_file("s1") is not None
    assert known.find_file("s2") is None
    await world.wish("t1", TaskState.SHUTDOWN)
    await until(lambda: known.find_file("s1") is None)


@pytest.mark.parametrize("seed", range(12))
async def test_whatever_happens_no_task_is_lost_or_runs_twice(world, seed):
    """Random cuts, kills, ends and wishes; then peace, and all must be as it should."""
    chance = random.Random(seed)
    await world.begin()
    made: list[str] = []
    with world.store.watch() as commits:
        for _ in range(60):
            await _something(world, chance, made)
            await asyncio.sleep(chance.uniform(0, 6))
        world.net.cut = False
        await until(lambda: _settled(world), 200)
        changes = await list_states(world, commits, Task)
    assert sorted(changes, key=lambda entry: entry[0]) == sorted(changes), "states only grow"
    assert max(world.machine.starts.values()) == 1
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
            await world.wish(chosen, chance.choice([TaskState.RUNNING, TaskState.SHUTDOWN]))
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
            if is_terminal_state(chosen_task.status.state):
                await world.store.apply(Remove(chosen_task))


def _settled(world):
    """What the store says is what is wanted, and what is there."""
    for table in world.store.tables.all(Task):
        container = world.machine.containers.get(table.id)
        running = container is not None and container.running
        state = table.status.state
        desired = table.desired_state
        if running != (state == TaskState.RUNNING):
            return False
        if not is_terminal_state(state) and state != desired:
            return False
    stray = world.machine.containers.keys() - {table.id for table in world.store.tables.all(Task)}
    return world.node.status.state == NodeState.READY and not stray

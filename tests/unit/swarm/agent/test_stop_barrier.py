"""A task that shall stop runs on until no node leads to it: two nodes, one of them slow."""

import asyncio
from contextlib import asynccontextmanager

import pytest

from sampan.swarm.model import Network
from sampan.swarm.states import TaskState
from simulation.objects import node, place, task
from simulation.virtual import until
from unit.swarm.agent.fake_node import Machine, Manager, Net, RunningAgent


def leads_to_first(machine):
    return any(name.address == "10.0.1.1" for name in machine.networks_seen.networks[0].tasks)


@asynccontextmanager
async def stopping(world, slow_s):
    """Tell the first node's task to stop, while the second node is slow; yield that machine."""
    network = Network(id="front", name="front", driver="overlay", vni=4097)
    tasks = [
        task(f"t{n}", node_id=f"node{n}", networks=(place("front", f"10.0.1.{n}/24"),))
        for n in "12"
    ]
    await world.begin(node("node2", data_path_addr="192.0.2.2"), network, *tasks)
    for manager in world.managers:
        manager.others = [
            other.dispatcher.barriers for other in world.managers if other is not manager
        ]
    far = Machine()
    agent = RunningAgent(far, [world.managers[-1].link("node2", Net())])
    await until(lambda: world.state("t1") == world.state("t2") == TaskState.RUNNING)
    await until(lambda: leads_to_first(far))
    far.networks_take_s = slow_s
    await world.wish("t1", TaskState.SHUTDOWN)
    yield far
    await agent.kill()


@pytest.mark.parametrize("more", [0, 1], ids=["one manager", "a manager for each node"])
async def test_a_task_stops_when_the_slowest_node_has_stopped_sending_to_it(world, more):
    world.managers += [Manager(world.store) for _ in range(more)]
    async with stopping(world, 2) as far:
        while leads_to_first(far):
            assert world.machine.containers["t1"].running
            await asyncio.sleep(0.05)
        await until(lambda: not world.machine.containers["t1"].running, 1)


async def test_a_node_that_is_stuck_is_not_waited_for_long(world):
    async with stopping(world, 1000):
        await until(lambda: not world.machine.containers["t1"].running, 5)

"""A task that shall stop runs on until no node leads to it: two nodes, one of them slow."""

import asyncio
from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from sampan.swarm.model import Network, TaskAttachment
from sampan.swarm.states import TaskState
from unit.swarm.agent.fake_node import (
    Machine,
    Manager,
    Net,
    RunningAgent,
    begin,
    node,
    task,
    until,
    wish,
)

PLACE = TaskAttachment(network_id="front", addresses=("10.0.1.5/24",))


class SlowMachine(Machine):
    """Bringing networks about takes it a while."""

    slow_s = 0.0

    async def networks(self, networks):
        await asyncio.sleep(self.slow_s)
        await super().networks(networks)

    @property
    def leads_on(self):
        """To the first node's task."""
        return any(name.address == "10.0.1.5" for name in self.networks_seen[-1].networks[0].tasks)


def here(identifier, node_id, address):
    place = replace(PLACE, addresses=(address,))
    return replace(task(identifier), node_id=node_id, networks=(place,))


@asynccontextmanager
async def stopping(world, slow_s):
    """Tell the first node's task to stop, while the second node is slow; yield that machine."""
    network = Network(id="front", name="front", driver="overlay", vni=4097)
    other = replace(node("node2"), data_path_addr="192.0.2.2")
    tasks = [here("t1", "node1", "10.0.1.5/24"), here("t2", "node2", "10.0.1.6/24")]
    await begin(world.store, other, network, *tasks)
    for one in world.managers:
        one.others = [each.dispatcher.settling for each in world.managers if each is not one]
    world.start()
    far = SlowMachine()
    agent = RunningAgent(far, [world.managers[-1].link("node2", Net())])
    await until(lambda: world.state("t1") == world.state("t2") == TaskState.RUNNING)
    await until(lambda: far.leads_on)
    far.slow_s = slow_s
    await wish(world.store, "t1", TaskState.SHUTDOWN)
    yield far
    await agent.kill()


@pytest.mark.parametrize("more", [0, 1], ids=["one manager", "a manager for each node"])
async def test_a_task_ends_when_the_slowest_node_has_stopped_sending_to_it(world, more):
    world.managers += [Manager(world.store) for _ in range(more)]
    async with stopping(world, 2) as far:
        while far.leads_on:
            assert world.machine.containers["t1"].running
            await asyncio.sleep(0.05)
        await until(lambda: not world.machine.containers["t1"].running, 1)


async def test_a_node_that_is_stuck_is_not_waited_for_long(world):
    async with stopping(world, 1000):
        await until(lambda: not world.machine.containers["t1"].running, 5)

"""A task that shall stop runs on until no node leads to it: two nodes, one of them slow."""

import asyncio

import pytest
from msgspec.structs import replace

from sampan.swarm.model import Network, Task, TaskAttachment
from sampan.swarm.states import TaskState
from simulation.store import MemoryStore
from simulation.virtual import VirtualClock
from unit.swarm.agent.fake_node import (
    Machine,
    Manager,
    Net,
    RunningAgent,
    begin,
    node,
    status,
    task,
    until,
    wish,
)

PLACE = TaskAttachment(network_id="front", addresses=("10.0.1.5/24",))


class SlowMachine(Machine):
    """Bringing networks about takes it a while."""

    slow_s = 0.0

    async def networks(self, networks) -> None:
        await asyncio.sleep(self.slow_s)
        await super().networks(networks)

    @property
    def leads_on(self) -> bool:
        """To the first node's task."""
        return any(name.address == "10.0.1.5" for name in self.networks_seen[-1].networks[0].tasks)


def here(identifier: str, node_id: str, address: str) -> Task:
    place = replace(PLACE, addresses=(address,))
    return replace(task(identifier), node_id=node_id, networks=(place,))


@pytest.mark.parametrize("managers", [1, 2], ids=["one manager", "a manager for each node"])
async def test_a_task_ends_when_the_slowest_node_has_stopped_sending_to_it(managers):
    store = MemoryStore(VirtualClock().now_ns)
    network = Network(id="front", name="front", driver="overlay", vni=4097)
    other = replace(node("node2"), data_path_addr="192.0.2.2")
    tasks = [here("t1", "node1", "10.0.1.5/24"), here("t2", "node2", "10.0.1.6/24")]
    await begin(store, other, network, *tasks)
    ways = [Manager(store) for _ in range(managers)]
    for one in ways:
        one.others = [each.dispatcher.settling for each in ways if each is not one]
    near, far = Machine(), SlowMachine()
    agents = [
        RunningAgent(near, [ways[0].link("node1", Net())]),
        RunningAgent(far, [ways[-1].link("node2", Net())]),
    ]
    await until(lambda: {status(store, one.id).state for one in tasks} == {TaskState.RUNNING})
    await until(lambda: far.leads_on)
    far.slow_s = 2.0
    await wish(store, "t1", TaskState.SHUTDOWN)
    while far.leads_on:
        assert near.containers["t1"].running
        await asyncio.sleep(0.05)
    await until(lambda: not near.containers["t1"].running, 1)
    for each in agents:
        await each.kill()
    for one in ways:
        await one.die()


async def test_a_node_that_is_stuck_is_not_waited_for_long():
    store = MemoryStore(VirtualClock().now_ns)
    network = Network(id="front", name="front", driver="overlay", vni=4097)
    tasks = [here("t1", "node1", "10.0.1.5/24"), here("t2", "node2", "10.0.1.6/24")]
    await begin(store, node("node2"), network, *tasks)
    manager, near, far = Manager(store), Machine(), SlowMachine()
    agents = [
        RunningAgent(near, [manager.link("node1", Net())]),
        RunningAgent(far, [manager.link("node2", Net())]),
    ]
    await until(lambda: {status(store, one.id).state for one in tasks} == {TaskState.RUNNING})
    far.slow_s = 1000.0
    await wish(store, "t1", TaskState.SHUTDOWN)
    await until(lambda: not near.containers["t1"].running, 5)
    for each in agents:
        await each.kill()
    await manager.die()

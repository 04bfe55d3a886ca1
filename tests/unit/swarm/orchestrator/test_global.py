from asyncio import sleep

import pytest

from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Remove
from simulation.agents import Behaviour
from simulation.objects import GLOBAL
from simulation.virtual import until


async def test_one_task_on_each_node_also_on_those_that_join_and_none_on_a_removed_one(swarm):
    web = await swarm.start(nodes=2, running=2, Mode=GLOBAL)
    assert set(web.loads) == set(swarm.nodes)
    [new] = await swarm.add_nodes(1)
    await web.until_running(3)
    [task] = swarm.tables.list_node_tasks(new)
    assert task.name == f"web.{new}.{task.id}"
    await swarm.store.apply(Remove(swarm.node(new)))
    await until(lambda: len(web.tasks()) == 2)


async def test_placement_constraints_apply_and_follow_node_labels(swarm):
    here = await swarm.add_nodes(2, zone="a")
    [there] = await swarm.add_nodes(1, zone="b")
    rules = {"Constraints": ["node.labels.zone == a"]}
    web = await swarm.start(running=2, Mode=GLOBAL, Placement=rules)
    await swarm.change_node(there, Labels={"zone": "a"})
    await web.until_running(3)
    await swarm.change_node(here[0], Labels={})
    await until(lambda: set(web.loads) == {here[1], there})


@pytest.mark.parametrize(
    ("availability", "state"), [("drain", NodeState.READY), ("active", NodeState.DOWN)]
)
async def test_a_node_that_was_drained_or_down_gets_a_new_task(swarm, availability, state):
    web = await swarm.start(nodes=2, running=2, Mode=GLOBAL)
    await swarm.change_node(swarm.nodes[0], Availability=availability)
    await swarm.node_state(swarm.nodes[0], state)
    await sleep(20)
    assert len(web.wanted) == len(web.running) == 1
    await swarm.change_node(swarm.nodes[0], Availability="active")
    await swarm.node_state(swarm.nodes[0], NodeState.READY)
    await web.until_running(2)


async def test_a_failed_task_is_restarted_on_the_same_node(swarm):
    web = await swarm.start(nodes=2, running=2, Mode=GLOBAL)
    first = web.tasks()[0]
    swarm.agents.behave = lambda task: Behaviour(runs_for_s=0 if task.id == first.id else None)
    swarm.agents.enqueue(first.id)
    await until(lambda: web.tasks(TaskState.FAILED))
    assert await web.until_running(2) > 4
    assert set(web.loads) == set(swarm.nodes)


async def test_insufficient_resources_on_a_node_are_reported(swarm):
    asked = {"Reservations": {"MemoryBytes": 1 << 40}}
    web = await swarm.create(nodes=1, Mode=GLOBAL, Resources=asked)
    await sleep(1)
    await swarm.change_node(swarm.nodes[0], Labels={"zone": "a"})  # rejects no task that waits
    await sleep(1)
    [task] = web.tasks()
    assert task.status.state == TaskState.PENDING
    assert task.status.err == "no suitable node (insufficient resources on 1 node)"

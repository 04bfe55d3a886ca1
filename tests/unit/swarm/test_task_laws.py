"""Whatever happens to a swarm, the laws of tasks hold at every commit, and peace returns after.

observed and desired states only grow; a task's spec, slot and node never change
in a slot one task runs at most, two if updates start the new one first
when all is well again: as many tasks run as asked for, of the newest spec, one in a slot
"""

import random
from asyncio import sleep
from collections import defaultdict

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from sampan.swarm.model import Task
from sampan.swarm.states import NodeState, TaskState
from simulation.agents import Behaviour
from simulation.objects import GLOBAL, change, moving
from simulation.swarm import Swarm
from simulation.virtual import NANOS, run, until

NODES = 3
RESTART = {"Delay": NANOS}
STEPS = ["scale", "image", "force", "down", "up", "drain", "active", "kill", "leader", "wait"]
SHAPES = [
    *(
        (order, parts)
        for order in ("stop-first", "start-first")
        for parts in ({}, {"Mode": GLOBAL})
    ),
    *[("stop-first", {"Mounts": moving()})] * 4,  # half of all
]


async def take(swarm, web, step, number):
    node_id = swarm.nodes[number % NODES]
    match step:
        case "scale":
            await web.update(replicas=number)
        case "image":
            await web.update(image=f"image-{number}")
        case "force":
            await web.update(ForceUpdate=web.record.spec.TaskTemplate.ForceUpdate + 1)
        case "down" | "up":
            await swarm.node_state(node_id, NodeState.DOWN if step == "down" else NodeState.READY)
        case "drain" | "active":
            await swarm.change_node(node_id, Availability=step)
        case "kill" if running := web.tasks(TaskState.RUNNING):
            task = running[number % len(running)]
            if task.node_id not in swarm.agents.silent:
                await change(swarm.store, task, status=replace(task.status, state=TaskState.FAILED))
        case "leader":
            await swarm.new_leader()
        case "wait":
            await sleep(number)
    await sleep(0.13 * number)


async def play(script, **parts):
    async with Swarm().running() as swarm:
        web = await swarm.create(NODES, replicas=2, RestartPolicy=RESTART, **parts)
        for step, number in script:
            await take(swarm, web, step, number)
        for node_id in swarm.nodes:
            await swarm.node_state(node_id, NodeState.READY)
            await swarm.change_node(node_id, Availability="active")
        await sleep(150)
        wanted = web.record.spec
        count = NODES if "Mode" in parts else wanted.Mode.Replicated.Replicas
        assert web.wanted == web.tasks(TaskState.RUNNING)
        assert set(web.images) <= {wanted.TaskTemplate.ContainerSpec.Image}
        assert len(web.wanted) == len({task.slot or task.node_id for task in web.wanted}) == count
        assert swarm.tables.count(Task) <= 5 * (count + 8)
        await web.remove()
        await until(lambda: swarm.tables.count(Task) == 0)


@settings(max_examples=40)
@given(
    st.sampled_from(SHAPES),
    st.integers(0, 3),
    st.lists(st.tuples(st.sampled_from(STEPS), st.integers(0, 7)), max_size=12),
)
def test_the_invariants_hold_whatever_happens(shape, parallelism, script):
    order, parts = shape
    policy = {"Order": order, "Parallelism": parallelism, "FailureAction": "continue"}
    run(play(script, UpdateConfig=policy, **parts))


@pytest.mark.parametrize("seed", range(4))
async def test_tasks_that_exit_at_arbitrary_times_never_share_a_slot(swarm, seed):
    chance = random.Random(seed)
    lives = defaultdict(lambda: chance.choice([0.0, 0.0, 0.1, 0.1, 1.0, 1.0, 7.0, None]))
    swarm.agents.behave = lambda task: Behaviour(runs_for_s=lives[task.id])
    web = await swarm.create(NODES, replicas=5, RestartPolicy=RESTART)
    await sleep(30)
    assert len(web.wanted) == 5

"""Tasks whose volumes go with them: the old one runs until the new one is ready, never both."""

from asyncio import sleep

from sampan.swarm.model import Volume, VolumeCopy
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create
from simulation.agents import Behaviour
from simulation.objects import moving
from simulation.virtual import until


async def begin(swarm, nodes=2, move="yes"):
    """Return a service of one task, the task, and the other nodes."""
    web = await swarm.start(nodes, Mounts=moving(move=move))
    (task,) = web.running
    return web, task, [node for node in swarm.nodes if node != task.node_id]


async def test_a_task_runs_on_its_drained_node_until_the_next_has_its_data(swarm):
    web, first, others = await begin(swarm)
    swarm.behave(prepares_s=600)  # a large volume
    await swarm.change_node(first.node_id, Availability="drain")
    await sleep(599)
    assert [task.id for task in web.running] == [first.id]
    await until(lambda: list(web.loads) == others)


async def test_the_new_task_waits_however_long_the_old_task_takes_to_stop(swarm):
    web, first, _ = await begin(swarm)
    swarm.behave(stops_s=300)
    await swarm.change_node(first.node_id, Availability="drain")
    await sleep(299)
    assert web.tasks(TaskState.STARTING) == []
    await web.until_running(1)


async def test_an_update_leaves_the_task_where_its_volume_is(swarm):
    web, first, _ = await begin(swarm, nodes=4)
    for number in range(3):
        await web.roll(image=f"image-{number}")
    assert (web.loads, web.images) == ({first.node_id: 1}, {"image-2": 1})


async def test_an_update_that_cannot_get_ready_leaves_the_old_task_running(swarm):
    web, first, _ = await begin(swarm)
    swarm.agents.behave = lambda task: Behaviour(rejected=task.id != first.id)
    await web.update(image="missing")
    await web.until_status("paused")
    await sleep(60)
    assert [task.id for task in web.running] == [first.id]


async def test_a_task_waits_for_the_node_that_has_its_volume(swarm):
    web, first, _ = await begin(swarm)
    name = swarm.node(first.node_id).description.hostname
    await swarm.node_state(first.node_id, NodeState.DOWN)
    await sleep(300)
    (task,) = web.wanted
    why = f"volume data-1 is on node {name}, which is down"
    assert (task.status.state, task.status.err) == (TaskState.PENDING, why)
    await swarm.node_state(first.node_id, NodeState.READY)
    await until(lambda: web.loads == {first.node_id: 1})


async def test_force_continues_with_the_newest_copy(swarm):
    web, first, others = await begin(swarm, nodes=4, move="force")
    await swarm.node_state(first.node_id, NodeState.DOWN)
    await sleep(30)
    (task,) = web.wanted
    assert task.status.err.endswith("which is down, and no other node has a copy")
    copies = {
        node: VolumeCopy(copy_id=str(age), taken_ns=age) for age, node in enumerate(others, 1)
    }
    volume = Volume(id="v", name="data-1", node_id=first.node_id, copies=copies)
    await swarm.store.apply(Create(volume))
    await until(lambda: web.loads == {others[-1]: 1})

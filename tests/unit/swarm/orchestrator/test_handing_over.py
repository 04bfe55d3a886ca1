"""Tasks whose volumes go with them: the old one runs until the new one is ready, never both."""

from sampan.swarm.model import Node, Volume, VolumeCopy, generate_id
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create
from simulation.agents import Behaviour
from simulation.swarm import spec, with_moving_volume


async def begin(swarm, *, nodes=2, mode="yes"):
    """A service of one task; its id, the task, and the other nodes."""
    found = await swarm.add_nodes(nodes)
    service_id = await swarm.start(with_moving_volume(spec(), mode), 1)
    (task,) = swarm.running_tasks(service_id)
    return service_id, task, [each for each in found if each != task.node_id]


async def test_a_task_runs_on_its_drained_node_until_the_next_has_its_data(swarm):
    service_id, first, (other,) = await begin(swarm)
    swarm.agents.behave = lambda _: Behaviour(prepares_s=600)  # a large volume
    await swarm.change_node(first.node_id, Availability="drain")
    await swarm.pass_s(599)
    assert [task.id for task in swarm.running_tasks(service_id)] == [first.id]
    await swarm.until(lambda: first not in swarm.running_tasks(service_id))
    await swarm.until_running(service_id, 1)
    assert swarm.running_tasks(service_id)[0].node_id == other


async def test_the_next_one_waits_however_long_the_old_one_takes_to_stop(swarm):
    service_id, first, _ = await begin(swarm)
    swarm.agents.behave = lambda _: Behaviour(stops_s=300)
    await swarm.change_node(first.node_id, Availability="drain")
    await swarm.pass_s(299)
    assert swarm.tasks(service_id, TaskState.STARTING) == []
    await swarm.until_running(service_id, 1)


async def test_an_update_leaves_the_task_where_its_volume_is(swarm):
    service_id, first, _ = await begin(swarm, nodes=4)
    for number in range(3):
        await swarm.update(service_id, with_moving_volume(spec(image=f"image-{number}")))
        await swarm.until(lambda: swarm.status(service_id) == "completed")
    (task,) = swarm.running_tasks(service_id)
    assert (task.node_id, task.spec.ContainerSpec.Image) == (first.node_id, "image-2")


async def test_an_update_that_cannot_get_ready_leaves_the_old_task_running(swarm):
    service_id, first, _ = await begin(swarm)
    swarm.agents.behave = lambda task: Behaviour(rejected=task.id != first.id)
    await swarm.update(service_id, with_moving_volume(spec(image="missing")))
    await swarm.until(lambda: swarm.status(service_id) == "paused")
    await swarm.pass_s(60)
    assert [task.id for task in swarm.running_tasks(service_id)] == [first.id]


async def test_a_task_waits_for_the_node_that_has_its_volume(swarm):
    service_id, first, _ = await begin(swarm)
    name = swarm.tables.find(Node, first.node_id).description.hostname
    await swarm.node_state(first.node_id, NodeState.DOWN)
    await swarm.pass_s(300)
    (task,) = swarm.wanted_tasks(service_id)
    why = f"volume data-1 is on node {name}, which is down"
    assert (task.status.state, task.status.err) == (TaskState.PENDING, why)
    await swarm.node_state(first.node_id, NodeState.READY)
    await swarm.until_running(service_id, 1)
    assert swarm.running_tasks(service_id)[0].node_id == first.node_id


async def test_force_goes_on_with_the_newest_copy(swarm):
    service_id, first, others = await begin(swarm, nodes=4, mode="force")
    await swarm.node_state(first.node_id, NodeState.DOWN)
    await swarm.pass_s(30)
    (task,) = swarm.wanted_tasks(service_id)
    assert task.status.err.endswith("which is down, and no other node has a copy")
    copies = {
        node: VolumeCopy(mark=str(age), taken_ns=age) for age, node in enumerate(others, start=1)
    }
    volume = Volume(id=generate_id(), name="data-1", node_id=first.node_id, copies=copies)
    await swarm.store.apply(Create(volume))
    await swarm.until_running(service_id, 1)
    assert swarm.running_tasks(service_id)[0].node_id == others[-1]

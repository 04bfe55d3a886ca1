"""Tasks by which plain containers are in networks of the swarm."""

import pytest
from msgspec.structs import replace

from sampan.errors import NotFound
from sampan.swarm.attachments import AttachmentRequest, AttachmentTasks, NotAttachable
from sampan.swarm.model import Network, Task, TaskStatus
from sampan.swarm.states import TaskState
from simulation.objects import change, make_store

WANTED = AttachmentRequest(network="app", container_id="c1", names=("shell",))
APP = Network(id="n1", name="app", attachable=True)


async def test_a_container_gets_an_attachment_task_on_its_node_and_reuses_it():
    store = await make_store(APP)
    attach = AttachmentTasks(store).attach
    task = store.tables.find(Task, await attach("node1", WANTED))
    assert (task.node_id, task.service_id) == ("node1", "")
    assert (task.status.state, task.desired_state) == (TaskState.NEW, TaskState.RUNNING)
    assert [(place.Target, place.Aliases) for place in task.spec.Networks] == [("n1", ["shell"])]
    assert task.spec.NetworkAttachmentSpec.ContainerID == "c1"
    assert await attach("node1", replace(WANTED, network="n1")) == task.id
    assert await attach("node2", WANTED) != task.id
    assert await attach("node1", replace(WANTED, container_id="c2")) != task.id
    await change(store, task, status=TaskStatus(state=TaskState.COMPLETE))
    assert await attach("node1", WANTED) != task.id


async def test_only_attachable_networks():
    store = await make_store(replace(APP, attachable=False))
    with pytest.raises(NotAttachable, match="network app not manually attachable"):
        await AttachmentTasks(store).attach("node1", WANTED)
    with pytest.raises(NotFound, match="network nosuch not found"):
        await AttachmentTasks(store).attach("node1", replace(WANTED, network="nosuch"))
    assert store.tables.count(Task) == 0

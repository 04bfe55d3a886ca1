"""This node's side of containers in networks of the swarm: asking, waiting, and the end."""

import asyncio

import pytest
from msgspec.structs import replace

from sampan.daemon.tasks import attachments as module
from sampan.daemon.tasks.attachments import SwarmNetworkAttacher
from sampan.errors import NotFound
from sampan.network.model import NoSuchNetwork
from sampan.network.overlay.attacher import AddressPending, OverlayAddress
from sampan.swarm.attachments import AttachmentRequest
from sampan.swarm.model import Task, TaskAttachment
from sampan.wire.services import AttachedContainer, TaskSpec

TASK = Task(
    id="t1",
    spec=TaskSpec(NetworkAttachmentSpec=AttachedContainer(ContainerID="c1")),
    networks=(TaskAttachment(network_id="n1", addresses=("10.0.1.5/24",)),),
)


class Node:
    """The node's sandboxes and its manager."""

    def __init__(self):
        self.there = set()
        self.asked = []
        self.answers = []
        self.attacher = SwarmNetworkAttacher(self.ask, self)

    async def list_endpoints(self, network_id):
        return self.there if network_id == "n1" else set()

    async def ask(self, wanted):
        self.asked.append(wanted)
        if wanted.network == "nosuch":
            raise NotFound("network nosuch not found")
        return self.answers.pop(0) if self.answers else "t1"

    async def watch(self, *there):
        """Return the wait for the task's end, after it has seen these containers."""
        self.there = set(there)
        watching = asyncio.ensure_future(self.attacher.make_controller(TASK).wait())
        await asyncio.sleep(0)
        return watching


@pytest.fixture
def node():
    return Node()


async def test_an_attachment_is_available_once_its_task_exists(node):
    asking = asyncio.ensure_future(node.attacher.attach("app", "c1", ("shell",)))
    await asyncio.sleep(0)
    assert not asking.done()
    await node.attacher.make_controller(TASK).start()
    assert await asking == OverlayAddress("n1", "10.0.1.5")
    assert node.asked == [AttachmentRequest(network="app", container_id="c1", names=("shell",))]


async def test_the_task_lasts_until_its_container_disconnects(node):
    watching = await node.watch()
    assert not watching.done()  # it may still come
    node.there = {"c1", "c2"}
    node.attacher.notify_left("c3")
    await asyncio.sleep(0)
    node.there = {"c2"}
    node.attacher.notify_left("c1")
    await watching


async def test_a_restarting_container_does_not_get_the_attachment_that_it_released(
    node, monkeypatch
):
    monkeypatch.setattr(module, "RETRY_DELAY_S", 0)
    watching = await node.watch("c1")
    node.there = set()
    node.attacher.notify_left("c1")
    await watching
    node.answers = ["t1", "t1", "t2"]  # the manager hears late that t1 is complete
    asking = asyncio.ensure_future(node.attacher.attach("app", "c1", ()))
    place = TaskAttachment(network_id="n1", addresses=("10.0.1.6/24",))
    await node.attacher.make_controller(replace(TASK, id="t2", networks=(place,))).start()
    assert await asking == OverlayAddress("n1", "10.0.1.6")


async def test_an_attachment_is_retained_while_its_container_restarts(node):
    watching = await node.watch("c1")
    node.there = set()
    assert await node.attacher.attach("app", "c1", ()) == OverlayAddress("n1", "10.0.1.5")
    node.attacher.notify_left("c1")  # of the run before
    await asyncio.sleep(0)
    assert not watching.done()
    watching.cancel()


async def test_a_container_that_never_connects_keeps_no_attachment(node, monkeypatch):
    monkeypatch.setattr(module, "JOIN_TIMEOUT_S", -1)
    await node.attacher.make_controller(TASK).wait()


async def test_failures(node, monkeypatch):
    monkeypatch.setattr(module, "ATTACH_TIMEOUT_S", 0)
    with pytest.raises(NoSuchNetwork, match="network nosuch not found"):
        await node.attacher.attach("nosuch", "c1", ())
    with pytest.raises(AddressPending, match="waiting for a swarm manager"):
        await node.attacher.attach("app", "c1", ())

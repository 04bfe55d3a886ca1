"""Who gets the content of a volume that goes with its task."""

from contextlib import asynccontextmanager

import pytest

from sampan.errors import Conflict, Denied, NotFound
from sampan.swarm.model import NodeStatus, Task, TaskStatus, Volume
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Remove
from sampan.swarm.volume_locations import (
    SEND_VOLUMES_LABEL,
    VolumeBusy,
    VolumeLocator,
    VolumeRequest,
)
from sampan.wire.swarm import NodeSpec
from simulation import objects
from simulation.objects import change, make_store, moving

DATA = "data-1"


def node(name):
    return objects.node(
        name, NodeState.READY, spec=NodeSpec(Name=name), exchange_addr=f"{name}:7946"
    )


def task(name, node_id, state, move="yes"):
    return objects.task(name, state, node_id=node_id, Mounts=moving(move=move))


def ask(volume=DATA, **parts):
    return VolumeRequest(volume=volume, **parts)


class Places(VolumeLocator):
    async def take(self, node_id, task_id, copy_id=""):
        place = self.locate(node_id, ask(task=task_id))
        await self.claim(node_id, ask(task=task_id, version=place.version, copy_id=copy_id))
        return place

    async def send(self, source, target, name=DATA):
        await self.record_offer(source, ask(name, node=target))
        self.get_offering_peer(target, ask(name, node=source))
        await self.record_copy(target, ask(name, copy_id="m", node=source))

    async def change(self, task_id, **parts):
        await change(self.store, self.store.tables.find(Task, task_id), **parts)

    async def reach(self, task_id, state):
        await self.change(task_id, status=TaskStatus(state=state))

    @property
    def record(self):
        return self.store.tables.find_named(Volume, DATA)


@pytest.fixture
def places():
    return open_places()


@asynccontextmanager
async def open_places():
    store = await make_store(node("n1"), node("n2"), task("t1", "n1", TaskState.STARTING))
    made = Places(store)
    made.store = store
    await made.take("n1", "t1")
    assert (made.record.node_id, made.record.task_id) == ("n1", "t1")
    await store.apply(Create(task("t2", "n2", TaskState.PREPARING)))
    yield made


async def test_the_next_node_fetches_the_volume_only_from_its_current_node(places):
    place = places.locate("n2", ask(task="t2"))
    assert (place.source, place.addr) == ("n1", "n1:7946")
    places.check_allowed("n1", ask(task="t2", node="n2"))
    with pytest.raises(Denied):
        places.check_allowed("n2", ask(task="t2", node="n1"))
    with pytest.raises(Denied):
        places.check_allowed("n1", ask("other", task="t2", node="n2"))
    with pytest.raises(NotFound):
        places.locate("n1", ask(task="t2"))


async def test_a_volume_cannot_be_claimed_while_a_task_uses_it(places):
    with pytest.raises(VolumeBusy, match="still in use by task"):
        await places.take("n2", "t2")
    await places.reach("t1", TaskState.SHUTDOWN)
    await places.take("n2", "t2", copy_id="m")
    assert (places.record.node_id, places.record.copy_id) == ("n2", "m")


async def test_a_copy_fetched_before_another_start_on_the_source_node_is_refused(places):
    await places.reach("t1", TaskState.FAILED)
    seen = places.locate("n2", ask(task="t2"))
    await places.store.apply(Create(task("t3", "n1", TaskState.STARTING)))
    await places.take("n1", "t3")
    await places.reach("t3", TaskState.FAILED)
    late = ask(task="t2", version=seen.version, copy_id="m")
    with pytest.raises(OutOfDate):
        await places.claim("n2", late)


async def test_the_old_content_is_removed_when_the_new_task_runs(places):
    await places.reach("t1", TaskState.SHUTDOWN)
    await places.take("n2", "t2", copy_id="m")
    assert await places.collect_outdated("n1", [DATA]) == {}
    await places.reach("t2", TaskState.RUNNING)
    assert await places.collect_outdated("n1", [DATA]) == {DATA: "remove"}
    assert await places.collect_outdated("n2", [DATA]) == {}


async def test_data_abandoned_by_a_forced_move_is_set_aside(places):
    await places.store.apply(Create(task("t4", "n2", TaskState.RUNNING, "force")))
    await places.send("n1", "n2")
    await change(places.store, node("n1"), status=NodeStatus(state=NodeState.DOWN))
    place = await places.take("n2", "t4", copy_id="m")
    assert (place.copy_id, place.source, places.record.abandoned_nodes) == ("m", "", ("n1",))
    assert await places.collect_outdated("n1", [DATA]) == {DATA: "set aside"}


async def test_a_requested_copy_is_retained(places):
    await places.send("n1", "n2")
    assert await places.collect_outdated("n2", [DATA]) == {}


async def test_the_copy_of_an_abandoned_move_is_removed(places):
    await places.record_copy("n2", ask(task="t2", copy_id="m", node="n1"))
    assert await places.collect_outdated("n2", [DATA]) == {}
    await places.change("t2", desired_state=TaskState.SHUTDOWN)
    assert await places.collect_outdated("n2", [DATA]) == {DATA: "remove"}
    assert places.record.copies == {}


async def test_only_the_node_that_has_the_volume_sends_it(places):
    target = await places.record_offer("n1", ask(node="n2"))
    assert (target.node, target.addr) == ("n2", "n2:7946")
    with pytest.raises(Conflict, match="is on node n1: send it from there"):
        await places.record_offer("n2", ask(node="n1"))
    with pytest.raises(Denied):
        places.get_offering_peer("n1", ask(node="n2"))


@pytest.mark.parametrize("name", [DATA, "unknown"])
@pytest.mark.parametrize("source", ["n1", "n2", "nosuchnode"])
async def test_a_copy_without_a_task_needs_an_offer(places, name, source):
    before = places.store.tables.all(Volume)
    with pytest.raises(Denied):
        await places.record_copy("n2", ask(name, copy_id="m", node=source))
    assert places.store.tables.all(Volume) == before


async def test_an_offer_is_valid_once(places):
    await places.send("n1", "n2")
    with pytest.raises(Denied, match="hasn't offered"):
        await places.record_copy("n2", ask(copy_id="newer", node="n1"))


@pytest.mark.parametrize(
    "trust", [{"role": "manager"}, {"spec": NodeSpec(Labels={SEND_VOLUMES_LABEL: "true"})}]
)
async def test_a_worker_sends_other_volumes_only_with_manager_permission(places, trust):
    with pytest.raises(Denied, match=f"--label-add {SEND_VOLUMES_LABEL}=true n1"):
        await places.send("n1", "n2", "planted")
    await change(places.store, node("n1"), **trust)
    await places.send("n1", "n2", "planted")
    assert places.store.tables.find_named(Volume, "planted").node_id == "n1"


async def test_a_previous_task_grants_no_access_to_the_volume(places):
    await places.change("t2", desired_state=TaskState.SHUTDOWN)
    with pytest.raises(Denied):
        places.check_allowed("n1", ask(task="t2", node="n2"))
    with pytest.raises(NotFound):
        await places.record_copy("n2", ask(task="t2", copy_id="m", node="n1"))


async def test_a_task_does_not_determine_the_location_of_its_volume(places):
    await places.store.apply(Remove(places.record))
    await places.record_copy("n2", ask(task="t2", copy_id="m", node="nosuchnode"))
    assert places.record.node_id == "n1"

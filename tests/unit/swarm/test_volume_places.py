"""Who gets the content of a volume that goes with its task."""

from contextlib import asynccontextmanager

import pytest
from msgspec.structs import replace

from sampan.errors import Conflict, Denied, NotFound
from sampan.swarm.model import Node, NodeStatus, Task, TaskStatus, Volume
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Remove, Update
from sampan.swarm.volume_places import MAY_SEND, VolumeBusy, VolumePlaces, VolumeQuestion
from sampan.wire.swarm import NodeSpec
from simulation.store import MemoryStore
from simulation.swarm import spec, with_moving_volume

DATA = "data-1"


def node(name, state=NodeState.READY):
    status = NodeStatus(state=state)
    return Node(id=name, spec=NodeSpec(Name=name), status=status, exchange_addr=f"{name}:7946")


def task(name, node_id, state, *, mode="yes", created_ns=0):
    return Task(
        id=name,
        spec=with_moving_volume(spec(), mode).TaskTemplate,
        service_id="s",
        slot=1,
        node_id=node_id,
        status=TaskStatus(state=state),
        created_ns=created_ns,
    )


class Places:
    def __init__(self):
        self.store = MemoryStore()
        self.places = VolumePlaces(self.store)

    async def change(self, item, **parts):
        found = self.store.tables.find(type(item), item.id)
        await self.store.apply(Update(replace(found, **parts)))

    async def claim(self, node_id, task_id, mark=""):
        place = self.places.place(node_id, VolumeQuestion(volume=DATA, task=task_id))
        asked = VolumeQuestion(volume=DATA, task=task_id, version=place.version, mark=mark)
        return place, await self.places.claim(node_id, asked)

    async def send(self, source, target, name=DATA):
        await self.places.target(source, VolumeQuestion(volume=name, node=target))
        self.places.offered(target, VolumeQuestion(volume=name, node=source))
        await self.places.copied(target, VolumeQuestion(volume=name, mark="m", node=source))

    async def reach(self, task_id, state):
        await self.change(self.store.tables.find(Task, task_id), status=TaskStatus(state=state))

    @property
    def record(self):
        return self.store.tables.find_named(Volume, DATA)


@pytest.fixture
def places():
    return open_places()


@asynccontextmanager
async def open_places():
    made = Places()
    await made.store.apply(
        Create(node("n1")),
        Create(node("n2")),
        Create(task("t1", "n1", TaskState.STARTING)),
    )
    await made.claim("n1", "t1")
    await made.store.apply(Create(task("t2", "n2", TaskState.PREPARING)))
    yield made


async def test_the_first_task_has_its_volume_where_it_is(places):
    assert (places.record.node_id, places.record.task_id) == ("n1", "t1")


async def test_the_next_one_fetches_it_and_only_from_there(places):
    place = places.places.place("n2", VolumeQuestion(volume=DATA, task="t2"))
    assert (place.source, place.addr) == ("n1", "n1:7946")
    places.places.check_allowed("n1", VolumeQuestion(volume=DATA, task="t2", node="n2"))
    with pytest.raises(Denied):
        places.places.check_allowed("n2", VolumeQuestion(volume=DATA, task="t2", node="n1"))
    with pytest.raises(Denied):
        places.places.check_allowed("n1", VolumeQuestion(volume="other", task="t2", node="n2"))
    with pytest.raises(NotFound):
        places.places.place("n1", VolumeQuestion(volume=DATA, task="t2"))


async def test_nobody_claims_it_while_a_task_runs_with_it(places):
    with pytest.raises(VolumeBusy, match="still in use by task"):
        await places.claim("n2", "t2")
    await places.reach("t1", TaskState.SHUTDOWN)
    await places.claim("n2", "t2", mark="m")
    assert (places.record.node_id, places.record.mark) == ("n2", "m")


async def test_what_was_fetched_before_another_start_there_is_refused(places):
    ended = TaskStatus(state=TaskState.FAILED)
    await places.change(places.store.tables.find(Task, "t1"), status=ended)
    seen = places.places.place("n2", VolumeQuestion(volume=DATA, task="t2"))
    await places.store.apply(Create(task("t3", "n1", TaskState.STARTING)))
    await places.claim("n1", "t3")
    await places.change(places.store.tables.find(Task, "t3"), status=ended)
    late = VolumeQuestion(volume=DATA, task="t2", version=seen.version, mark="m")
    with pytest.raises(OutOfDate):
        await places.places.claim("n2", late)


async def test_the_old_content_goes_when_the_new_task_runs(places):
    await places.reach("t1", TaskState.SHUTDOWN)
    await places.claim("n2", "t2", mark="m")
    assert await places.places.outdated("n1", [DATA]) == {}
    await places.reach("t2", TaskState.RUNNING)
    assert await places.places.outdated("n1", [DATA]) == {DATA: "remove"}
    assert await places.places.outdated("n2", [DATA]) == {}


async def test_what_somebody_went_on_without_is_set_aside(places):
    await places.store.apply(Create(task("t4", "n2", TaskState.RUNNING, mode="force")))
    await places.send("n1", "n2")
    await places.change(node("n1"), status=NodeStatus(state=NodeState.DOWN))
    place, _ = await places.claim("n2", "t4", mark="m")
    assert (place.mark, place.source, places.record.given_up) == ("m", "", ("n1",))
    assert await places.places.outdated("n1", [DATA]) == {DATA: "set aside"}


async def test_a_copy_that_was_asked_for_stays(places):
    await places.send("n1", "n2")
    assert await places.places.outdated("n2", [DATA]) == {}


async def test_a_copy_of_a_move_that_was_given_up_goes(places):
    await places.places.copied("n2", VolumeQuestion(volume=DATA, task="t2", mark="m", node="n1"))
    assert await places.places.outdated("n2", [DATA]) == {}
    await places.change(places.store.tables.find(Task, "t2"), desired_state=TaskState.SHUTDOWN)
    assert await places.places.outdated("n2", [DATA]) == {DATA: "remove"}
    assert places.record.copies == {}


async def test_only_the_node_that_has_it_sends_it(places):
    target = await places.places.target("n1", VolumeQuestion(volume=DATA, node="n2"))
    assert (target.node, target.addr) == ("n2", "n2:7946")
    with pytest.raises(Conflict, match="is on node n1: send it from there"):
        await places.places.target("n2", VolumeQuestion(volume=DATA, node="n1"))
    with pytest.raises(Denied):
        places.places.offered("n1", VolumeQuestion(volume=DATA, node="n2"))


@pytest.mark.parametrize("name", [DATA, "unknown"])
@pytest.mark.parametrize("source", ["n1", "n2", "nosuchnode"])
async def test_a_copy_without_a_task_needs_an_offer(places, name, source):
    before = places.store.tables.all(Volume)
    with pytest.raises(Denied):
        await places.places.copied("n2", VolumeQuestion(volume=name, mark="m", node=source))
    assert places.store.tables.all(Volume) == before


async def test_an_offer_counts_once(places):
    await places.send("n1", "n2")
    with pytest.raises(Denied, match="hasn't offered"):
        await places.places.copied("n2", VolumeQuestion(volume=DATA, mark="newer", node="n1"))


@pytest.mark.parametrize(
    "trust", [{"role": "manager"}, {"spec": NodeSpec(Labels={MAY_SEND: "true"})}]
)
async def test_a_worker_sends_other_volumes_only_with_a_managers_word(places, trust):
    with pytest.raises(Denied, match=f"--label-add {MAY_SEND}=true n1"):
        await places.send("n1", "n2", "planted")
    await places.change(node("n1"), **trust)
    await places.send("n1", "n2", "planted")
    assert places.store.tables.find_named(Volume, "planted").node_id == "n1"


async def test_a_former_task_gives_no_right_to_the_volume(places):
    await places.change(places.store.tables.find(Task, "t2"), desired_state=TaskState.SHUTDOWN)
    with pytest.raises(Denied):
        places.places.check_allowed("n1", VolumeQuestion(volume=DATA, task="t2", node="n2"))
    with pytest.raises(NotFound):
        await places.places.copied(
            "n2", VolumeQuestion(volume=DATA, task="t2", mark="m", node="n1")
        )


async def test_a_task_does_not_say_where_its_volume_is(places):
    await places.store.apply(Remove(places.record))
    await places.places.copied(
        "n2", VolumeQuestion(volume=DATA, task="t2", mark="m", node="nosuchnode")
    )
    assert places.record.node_id == "n1"

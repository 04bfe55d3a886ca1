import asyncio
from contextlib import aclosing
from typing import get_args

import msgspec
import pytest
from msgspec.structs import replace

from sampan.errors import NotFound, Unavailable
from sampan.swarm.dispatcher.assignments import Assignments
from sampan.swarm.dispatcher.liveness import Liveness
from sampan.swarm.dispatcher.logs import IncompleteLogs, TaskLogs
from sampan.swarm.dispatcher.report_writer import ReportWriter
from sampan.swarm.dispatcher.sessions import NodeSession
from sampan.swarm.messages import (
    DOWN,
    Assigned,
    Barrier,
    Down,
    Hello,
    ManagerAddresses,
    Myself,
    TaskLogLine,
    TaskLogOptions,
    TaskReport,
)
from sampan.swarm.model import Node, NodeDescription, NodeStatus, Task, TaskStatus
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Remove, Update
from simulation.store import MemoryStore
from simulation.virtual import NANOS, VirtualClock
from unit.swarm.agent.fake_node import begin, node, status, task, until, wish


def new_store():
    return MemoryStore(VirtualClock().now_ns)


def report(task_id, state, at_ns=1, message=""):
    return TaskReport(
        task_id=task_id, status=TaskStatus(state=state, timestamp_ns=at_ns, message=message)
    )


# --- barriers -------------------------------------------------------------------------------------


async def test_a_barrier_is_never_ahead_of_the_news_that_it_was_asked_for():
    class Told:
        def take_all(self):
            return Assigned(revision=1, complete=True)

        def take_changes(self):
            return Assigned(revision=2)

    session = NodeSession(
        identifier="s",
        node_id="node1",
        since_ns=0,
        period_ns=NANOS,
        assignments=Told(),
        clock=VirtualClock(),
        barriers=True,
    )
    async with aclosing(
        session.stream(Myself(node=node()), ManagerAddresses(addresses=()))
    ) as stream:
        for _ in range(4):
            await anext(stream)
        session.outdated()
        first = session.ask_barrier()
        assert isinstance(await anext(stream), Assigned)
        session.outdated()  # while those changes are on their way
        second = session.ask_barrier()
        assert await anext(stream) == Barrier(number=first)
        assert second > first
        assert isinstance(await anext(stream), Assigned)
        assert await anext(stream) == Barrier(number=second)


# --- assignments ----------------------------------------------------------------------------------


async def test_a_node_hears_of_its_own_tasks_and_only_of_changes():
    store = new_store()
    pending = replace(task("t3"), status=TaskStatus(state=TaskState.PENDING))
    await begin(store, task("t1"), replace(task("t2"), node_id="node2"), pending)
    told = Assignments("node1", store.tables, NetworkStates(store.tables))
    first = told.take_all()
    assert first.complete
    assert [each.id for each in first.tasks] == ["t1"]
    assert told.take_changes() is None
    await wish(store, "t1", TaskState.SHUTDOWN)
    changes = told.take_changes()
    assert [each.desired_state for each in changes.tasks] == [TaskState.SHUTDOWN]
    own = store.tables.find(Task, "t1")
    assert own is not None
    await store.apply(Update(replace(own, status=TaskStatus(state=TaskState.RUNNING))))
    assert told.take_changes() is None
    await store.apply(Remove(store.tables.find(Task, "t1")))
    changes = told.take_changes()
    assert changes.removed_tasks == ("t1",)


def test_messages_survive_the_wire():
    message = Assigned(revision=3, complete=True, tasks=(task("t1", Env=["A=1"]),))
    assert DOWN.decode(msgspec.json.encode(message)) == message


def test_messages_keep_the_kinds_that_released_nodes_know():
    kinds = " ".join(each.__struct_config__.tag for each in get_args(Down))
    assert kinds == "welcome myself managers assigned logswanted logsunwanted alive barrier goodbye"


# --- reports --------------------------------------------------------------------------------------


class Unlucky(MemoryStore):
    """Loses the first races."""

    def __init__(self, losses):
        super().__init__(VirtualClock().now_ns)
        self.losses = losses
        self.transactions = 0

    async def apply(self, *changes):
        self.transactions += bool(changes)
        if self.losses and all(isinstance(one, Update) for one in changes):
            self.losses -= 1
            raise OutOfDate
        return await super().apply(*changes)


@pytest.mark.parametrize("losses", [0, 1, 5])
async def test_reports_are_written_together_and_again_after_a_lost_race(losses):
    store = Unlucky(0)
    await begin(store, *[task(f"t{number}") for number in range(50)])
    store.losses, store.transactions = losses, 0
    writer = ReportWriter(store, VirtualClock())
    running = asyncio.ensure_future(writer.run())
    calls = [
        writer.write("node1", [report(f"t{number}", TaskState.RUNNING)]) for number in range(50)
    ]
    await asyncio.gather(*calls)
    running.cancel()
    assert all(one.status.state == TaskState.RUNNING for one in store.tables.all(Task))
    assert losses or store.transactions == 1


@pytest.mark.parametrize(
    ("node_id", "sent"),
    [
        ("node1", report("t1", TaskState.PREPARING)),
        ("node2", report("t1", TaskState.FAILED)),
        ("node1", report("gone", TaskState.RUNNING)),
        ("node1", report("t1", TaskState.RUNNING, at_ns=1, message="older")),
        ("node1", report("t1", TaskState.ORPHANED, at_ns=9)),
    ],
    ids=["a step back", "another node's", "removed", "older", "a manager's"],
)
async def test_what_is_no_news_is_dropped(node_id, sent):
    store = new_store()
    running = TaskStatus(state=TaskState.RUNNING, timestamp_ns=5)
    await begin(store, replace(task("t1"), status=running))
    writer = ReportWriter(store, VirtualClock())
    work = asyncio.ensure_future(writer.run())
    await writer.write(node_id, [sent])
    work.cancel()
    assert status(store, "t1") == running


# --- sessions -------------------------------------------------------------------------------------


async def test_a_stranger_and_an_old_session_are_refused(world):
    store, (manager,) = world.store, world.managers
    await begin(store)
    hello = Hello(description=NodeDescription())
    with pytest.raises(NotFound):
        await anext(manager.dispatcher.session("stranger", hello, ""))
    async with aclosing(manager.dispatcher.session("node1", hello, "")) as first:
        old = await anext(first)
        async with aclosing(manager.dispatcher.session("node1", hello, "")) as second:
            new = await anext(second)
            with pytest.raises(NotFound):
                await manager.dispatcher.beat("node1", old.session)
            assert await manager.dispatcher.beat("node1", new.session) == 5_000_000_000


async def test_a_manager_whose_replica_is_behind_waits_before_it_says_what_to_run(world):
    store, (manager,) = world.store, world.managers
    await begin(store)
    hello = Hello(description=NodeDescription(), revision=store.tables.revision + 2)
    stream = manager.dispatcher.session("node1", hello, "")
    first = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(1)
    assert not first.done()
    await store.apply(Create(task("t1")), Create(task("t2")))
    await store.apply(Create(task("t3")))
    await first
    messages = [await anext(stream) for _ in range(3)]
    assert len(messages[-1].tasks) == 3
    await stream.aclose()


class Claims:
    def __init__(self, claims):
        self.now = claims

    async def claims(self):
        if self.now is None:
            await asyncio.sleep(3600)
        return self.now


async def test_the_leader_declares_down_what_nobody_has_in_session():
    store, clock = new_store(), VirtualClock()
    ready = NodeStatus(state=NodeState.READY, since_ns=clock.now_ns())
    await begin(store, *[replace(node(f"n{number}"), status=ready) for number in range(3)])
    here = Claims({"n0": ready.since_ns, "n1": ready.since_ns - 1})
    work = asyncio.ensure_future(Liveness(store, clock, lambda: [here, Claims(None)]).run())

    def state(node_id: str) -> NodeState:
        found = store.tables.find(Node, node_id)
        return found.status.state

    await asyncio.sleep(14)
    assert state("n1") == state("n2") == NodeState.READY
    await until(lambda: state("n1") == state("n2") == NodeState.DOWN, 30)
    assert state("n0") == NodeState.READY
    work.cancel()


# --- logs -----------------------------------------------------------------------------------------


def line(task_id, text):
    return TaskLogLine(task_id=task_id, stream="stdout", time_ns=1, data=text.encode())


def read_logs(world, *others, follow=False):
    logs = TaskLogs(world.store, lambda: [*others, world.managers[0].broker])
    return logs.read(world.store.tables.all(Task), TaskLogOptions(follow=follow), later=bool)


async def test_logs_come_from_the_node_and_end(world):
    await world.run("t1", "t2")
    world.machine.log = {
        "t1": [line("t1", f"{number}\n") for number in range(3000)],
        "t2": [line("t2", "x")],
    }
    found = [one async for batch in read_logs(world) for one in batch]
    own = [one.data for one in found if one.task_id == "t1"]
    assert own == [one.data for one in world.machine.log["t1"]]
    assert len(found) == 3001


async def test_an_old_task_whose_container_was_pruned_has_no_log_and_spoils_no_others(world):
    await world.run("t1", "t2")
    world.machine.log = {"t1": None, "t2": [line("t2", "x")]}
    found = [one async for batch in read_logs(world) for one in batch]
    assert [one.data for one in found] == [b"x"]


async def test_a_long_log_takes_few_round_trips_and_no_pauses(world):
    await world.run("t1")
    world.machine.log = {"t1": [line("t1", f"{number}\n") for number in range(30_000)]}
    begun_ns = world.managers[0].dispatcher._clock.now_ns()
    batches = [batch async for batch in read_logs(world)]
    assert sum(map(len, batches)) == 30_000
    assert world.managers[0].dispatcher._clock.now_ns() - begun_ns < NANOS // 10


async def test_following_goes_on_with_later_tasks_until_the_reader_goes(world):
    await world.run("t1")
    world.machine.log = {"t1": [line("t1", "one")], "t2": [line("t2", "two")]}
    reading = read_logs(world, follow=True)
    assert [one.data for one in await anext(reading)] == [b"one"]
    await world.store.apply(Create(task("t2")))
    assert [one.data for one in await anext(reading)] == [b"two"]
    await reading.aclose()
    assert not world.managers[0].broker._queues


async def test_a_node_that_cannot_be_asked_is_told_of_at_the_end(world):
    await begin(world.store, replace(task("t1"), status=TaskStatus(state=TaskState.RUNNING)))
    with pytest.raises(IncompleteLogs, match="node node1 is not available"):
        await anext(read_logs(world))


async def test_a_dead_manager_keeps_nobody_from_the_logs_of_other_managers_nodes(world):
    class Dead:
        def read(self, *_):
            raise Unavailable("no answer")

    await world.run("t1")
    world.machine.log = {"t1": [line("t1", "x")]}
    batches = read_logs(world, Dead())
    assert [one.data async for batch in batches for one in batch] == [b"x"]


async def test_a_reader_that_stops_holds_few_lines_no_commits_and_no_other_reader(world):
    await world.run("t1")
    world.machine.log = {"t1": [line("t1", "x" * 1000)] * 20_000}
    watchers = len(world.store._watchers._watchers)
    async with aclosing(read_logs(world)) as stalled:
        await anext(stalled)
        await asyncio.sleep(60)
        (queue,) = world.managers[0].broker._queues.values()
        assert sum(len(batch.lines) for batch in queue._queue) <= 100
        assert len(world.store._watchers._watchers) == watchers
        assert sum([len(each) async for each in read_logs(world)]) == 20_000


async def test_a_report_about_another_nodes_task_does_not_displace_the_true_one(world):
    await begin(world.store, task("t1"))
    writer = world.managers[0].dispatcher._reports
    await asyncio.gather(
        writer.write("node1", [report("t1", TaskState.RUNNING)]),
        writer.write("node2", [report("t1", TaskState.FAILED)]),
    )
    assert world.state("t1") == TaskState.RUNNING

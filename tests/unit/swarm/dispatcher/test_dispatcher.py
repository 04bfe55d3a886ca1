import asyncio
from contextlib import aclosing, suppress
from typing import get_args
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from sampan.errors import NotFound, Unavailable
from sampan.swarm import messages
from sampan.swarm.dispatcher.assignments import Assignments
from sampan.swarm.dispatcher.liveness import LivenessMonitor
from sampan.swarm.dispatcher.logs import IncompleteLogs, TaskLogs
from sampan.swarm.dispatcher.sessions import NodeSession
from sampan.swarm.messages import Assigned, Barrier, Hello, TaskLogLine, TaskLogOptions, TaskReport
from sampan.swarm.model import Node, NodeDescription, NodeStatus, Task, TaskStatus
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.interface import Create, OutOfDate, Remove
from simulation.objects import change, make_store, node, task
from simulation.virtual import NANOS, VirtualClock, until
from unit.swarm.agent.fake_node import begin


def report(task_id, state, at_ns=1, message=""):
    status = TaskStatus(state=state, timestamp_ns=at_ns, message=message)
    return TaskReport(task_id=task_id, status=status)


async def test_a_barrier_never_precedes_the_changes_that_it_was_requested_for():
    told = Mock(take_all=lambda: Assigned(revision=1), take_changes=lambda: Assigned(revision=2))
    parts = {"identifier": "s", "node_id": "node1", "since_ns": 0, "period_ns": NANOS}
    session = NodeSession(**parts, assignments=told, clock=VirtualClock(), supports_barriers=True)
    async with aclosing(session.stream(None, None)) as stream:
        for _ in range(4):
            await anext(stream)
        session.mark_stale()
        first = session.request_barrier()
        assert isinstance(await anext(stream), Assigned)
        session.mark_stale()  # while those changes are on their way
        second = session.request_barrier()
        assert await anext(stream) == Barrier(number=first)
        assert second > first
        assert isinstance(await anext(stream), Assigned)
        assert await anext(stream) == Barrier(number=second)


async def test_a_node_receives_only_its_own_tasks_and_only_changes():
    store = await make_store(task(), task("t2", node_id="node2"), task("t3", TaskState.PENDING))
    told = Assignments("node1", store.tables, NetworkStates(store.tables))
    first = told.take_all()
    assert (first.complete, [assigned.id for assigned in first.tasks]) == (True, ["t1"])
    assert messages.MESSAGE_DECODER.decode(msgspec.json.encode(first)) == first
    assert told.take_changes() is None
    await change(store, task(), desired_state=TaskState.SHUTDOWN)
    assert [assigned.desired_state for assigned in told.take_changes().tasks] == [
        TaskState.SHUTDOWN
    ]
    await change(store, task(), status=TaskStatus(state=TaskState.RUNNING))
    assert told.take_changes() is None
    await store.apply(Remove(store.tables.find(Task, "t1")))
    assert told.take_changes().removed_tasks == ("t1",)


def test_messages_keep_the_kinds_that_released_nodes_know():
    kinds = " ".join(arg.__struct_config__.tag for arg in get_args(messages.ManagerMessage))
    assert kinds == "welcome myself managers assigned logswanted logsunwanted alive barrier goodbye"


@pytest.mark.parametrize("losses", [0, 1, 5])
async def test_reports_are_written_together_and_again_after_a_lost_race(world, losses):
    names = [f"t{number}" for number in range(50)]
    apply = world.store.apply
    tries = []
    await begin(world.store, *map(task, names))

    async def lose_at_first(*changes):
        tries.append(changes)
        if len(tries) <= losses:
            raise OutOfDate
        return await apply(*changes)

    world.store.apply = lose_at_first
    writer = world.managers[0].dispatcher._reports
    await asyncio.gather(*(writer.write("node1", [report(n, TaskState.RUNNING)]) for n in names))
    assert set(map(world.state, names)) == {TaskState.RUNNING}
    assert losses or len(tries) == 1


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
async def test_redundant_reports_are_dropped(world, node_id, sent):
    running = TaskStatus(state=TaskState.RUNNING, timestamp_ns=5)
    await begin(world.store, task(status=running))
    await world.managers[0].dispatcher._reports.write(node_id, [sent])
    assert world.task("t1").status == running


async def test_an_unknown_node_and_an_old_session_are_refused(world):
    store = world.store
    (manager,) = world.managers
    await begin(store)
    hello = Hello(description=NodeDescription())
    with pytest.raises(NotFound):
        await anext(manager.dispatcher.serve_session("stranger", hello, ""))
    async with aclosing(manager.dispatcher.serve_session("node1", hello, "")) as first:
        old = await anext(first)
        async with aclosing(manager.dispatcher.serve_session("node1", hello, "")) as second:
            new = await anext(second)
            with pytest.raises(NotFound):
                await manager.dispatcher.handle_heartbeat("node1", old.session)
            assert await manager.dispatcher.handle_heartbeat("node1", new.session) == 5_000_000_000


async def test_a_manager_whose_replica_is_behind_waits_before_it_sends_assignments(world):
    store = world.store
    (manager,) = world.managers
    await begin(store)
    hello = Hello(description=NodeDescription(), revision=store.tables.revision + 2)
    stream = manager.dispatcher.serve_session("node1", hello, "")
    first = asyncio.ensure_future(anext(stream))
    await asyncio.sleep(1)
    assert not first.done()
    await store.apply(Create(task("t1")), Create(task("t2")))
    await store.apply(Create(task("t3")))
    await first
    *_, assigned = [await anext(stream) for _ in range(3)]
    assert len(assigned.tasks) == 3
    await stream.aclose()


async def test_the_leader_marks_nodes_without_a_session_as_down():
    clock = VirtualClock()
    ready = NodeStatus(state=NodeState.READY, since_ns=clock.now_ns())
    store = await make_store(*(node(f"n{number}", status=ready) for number in range(3)))
    here = Mock(
        list_sessions=AsyncMock(return_value={"n0": ready.since_ns, "n1": ready.since_ns - 1})
    )
    silent = Mock(list_sessions=asyncio.Event().wait)
    work = asyncio.ensure_future(LivenessMonitor(store, clock, lambda: [here, silent]).run())

    def list_down():
        return [
            table.id for table in store.tables.all(Node) if table.status.state == NodeState.DOWN
        ]

    assert 14 < await until(list_down) < 44
    assert list_down() == ["n1", "n2"]
    work.cancel()


def line(task_id, text):
    return TaskLogLine(task_id=task_id, stream="stdout", time_ns=1, data=text.encode())


def read_logs(world, *others, follow=False):
    logs = TaskLogs(world.store, lambda: [*others, world.managers[0].broker])
    return logs.read(world.store.tables.all(Task), TaskLogOptions(follow=follow), select_new=bool)


async def test_logs_come_from_the_node_in_order_with_few_round_trips_and_no_pauses(world):
    await world.run("t1", "t2", "pruned")
    many = [line("t1", f"{number}\n") for number in range(30_000)]
    world.machine.log = {"t1": many, "t2": [line("t2", "x")], "pruned": None}
    dead = Mock(read=Mock(side_effect=Unavailable("no answer")))  # another manager
    async with asyncio.timeout(0.1):  # virtual
        lines = [line async for batch in read_logs(world, dead) for line in batch]
    assert [line for line in lines if line.task_id == "t1"] == many
    assert len(lines) == len(many) + 1


async def test_following_logs_includes_later_tasks_until_the_reader_disconnects(world):
    await world.run("t1")
    world.machine.log = {"t1": [line("t1", "one")], "t2": [line("t2", "two")]}
    reading = read_logs(world, follow=True)
    assert [line.data for line in await anext(reading)] == [b"one"]
    await world.store.apply(Create(task("t2")))
    assert [line.data for line in await anext(reading)] == [b"two"]
    await reading.aclose()
    assert not world.managers[0].broker._queues


async def test_an_unreachable_node_is_reported_at_the_end(world):
    await begin(world.store, task(state=TaskState.RUNNING))
    with pytest.raises(IncompleteLogs, match="node node1 is not available"):
        await anext(read_logs(world))


async def test_a_stalled_reader_buffers_few_lines_and_blocks_no_commits_or_readers(world):
    await world.run("t1")
    world.machine.log = {"t1": [line("t1", "x" * 1000)] * 20_000}
    watchers = len(world.store._watchers._watchers)
    async with aclosing(read_logs(world)) as stalled:
        await anext(stalled)
        await asyncio.sleep(60)
        (queue,) = world.managers[0].broker._queues.values()
        assert sum(len(batch.lines) for batch in queue._queue) <= 100
        assert len(world.store._watchers._watchers) == watchers
        assert sum([len(log) async for log in read_logs(world)]) == 20_000


async def test_a_report_about_another_nodes_task_does_not_displace_the_true_one(world):
    await begin(world.store, task("t1"))
    writer = world.managers[0].dispatcher._reports
    await asyncio.gather(
        writer.write("node1", [report("t1", TaskState.RUNNING)]),
        writer.write("node2", [report("t1", TaskState.FAILED)]),
    )
    assert world.state("t1") == TaskState.RUNNING


@pytest.mark.parametrize("event", ["forward", "back", "pause"])
async def test_neither_a_step_of_the_clock_nor_a_pause_ends_a_session(world, monkeypatch, event):
    await world.run("t1")
    dispatcher = world.managers[0].dispatcher
    status = world.node.status
    leader = asyncio.ensure_future(
        LivenessMonitor(world.store, VirtualClock(), lambda: [dispatcher]).run()
    )
    await asyncio.sleep(1)
    if event == "pause":
        asyncio.get_running_loop().elapsed += 600
    else:
        monkeypatch.setattr(
            VirtualClock, "ahead_ns", (1 if event == "forward" else -1) * 600 * NANOS
        )
    with world.store.watch() as commits, suppress(TimeoutError):
        async with asyncio.timeout(30):
            async for _ in commits:
                assert world.node.status.state == status.state
    await world.agent.kill()
    assert await until(lambda: world.node.status.state == NodeState.DOWN) < 16
    leader.cancel()

"""Two managers that both believe to lead: nothing is done twice."""

from collections import Counter

import pytest

from sampan.swarm.states import TaskState
from sampan.wire.containers import Empty
from sampan.wire.services import ReplicatedJobMode, ServiceMode, UpdatePolicy
from simulation.agents import Behaviour
from simulation.swarm import spec, with_moving_volume
from simulation.two_leaders import two_leaders
from unit.swarm.orchestrator.test_scheduled import HOUR_S, begin, job


def places(swarm, service_id):
    """How many tasks there are for each place of each run."""
    found = [
        (t.job_iteration, t.slot, "" if t.slot else t.node_id) for t in swarm.tasks(service_id)
    ]
    return Counter(found)


async def test_a_scheduled_job_runs_once_each_time(swarm):
    await swarm.add_nodes(3)
    swarm.agents.behave = lambda _: Behaviour(runs_for_s=5, ends=TaskState.COMPLETE)
    async with two_leaders(swarm):
        service_id = await begin(swarm, job())
        await swarm.pass_s(3 * HOUR_S + 60)
    assert places(swarm, service_id) == {(each, 1, ""): 1 for each in (1, 2, 3)}


@pytest.mark.parametrize(
    "mode",
    [
        ServiceMode(ReplicatedJob=ReplicatedJobMode(MaxConcurrent=3, TotalCompletions=9)),
        ServiceMode(GlobalJob=Empty()),
    ],
)
async def test_a_job_runs_once(swarm, mode):
    await swarm.add_nodes(3)
    swarm.agents.behave = lambda _: Behaviour(runs_for_s=5, ends=TaskState.COMPLETE)
    async with two_leaders(swarm):
        service_id = await swarm.create(spec(Mode=mode))
        await swarm.pass_s(60)
    assert set(places(swarm, service_id).values()) == {1}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("wanted", [spec(replicas=5), spec(Mode=ServiceMode(Global=Empty()))])
async def test_a_service_has_one_task_in_each_place(swarm, wanted, order):
    await swarm.add_nodes(5)
    async with two_leaders(swarm):
        service_id = await swarm.start(wanted, 5)
        assert set(places(swarm, service_id).values()) == {1}
        policy = {"UpdateConfig": UpdatePolicy(Order=order, Parallelism=0)}
        new = spec(image="new", Mode=wanted.Mode, **policy)
        await swarm.update(service_id, new)
        await swarm.pass_s(60)
    assert set(places(swarm, service_id).values()) == {2}


async def test_a_drained_task_with_a_volume_gets_one_successor(swarm):
    await swarm.add_nodes(3)
    async with two_leaders(swarm):
        service_id = await swarm.start(with_moving_volume(spec()), 1)
        (task,) = swarm.running_tasks(service_id)
        await swarm.change_node(task.node_id, Availability="drain")
        await swarm.pass_s(60)
    assert len(swarm.tasks(service_id)) == 2

"""Two managers that both believe to lead: nothing is done twice."""

from asyncio import sleep
from collections import Counter

import pytest

from sampan.swarm.states import TaskState
from simulation.objects import GLOBAL, GLOBAL_JOB, job, moving
from simulation.two_leaders import two_leaders
from unit.swarm.orchestrator.test_scheduled import HOUR_S, begin


def places(web):
    """How many tasks there are for each place of each run."""
    return Counter((t.job_iteration, t.slot, "" if t.slot else t.node_id) for t in web.tasks())


async def test_a_scheduled_job_runs_once_each_time(swarm):
    async with two_leaders(swarm):
        web = await begin(swarm, nodes=3)
        await sleep(3 * HOUR_S + 60)
    assert places(web) == {(number, 1, ""): 1 for number in (1, 2, 3)}


@pytest.mark.parametrize("mode", [job(3, 9), GLOBAL_JOB])
async def test_a_job_runs_once(swarm, mode):
    swarm.behave(runs_for_s=5, ends=TaskState.COMPLETE)
    async with two_leaders(swarm):
        web = await swarm.create(nodes=3, Mode=mode)
        await sleep(60)
    assert set(places(web).values()) == {1}


@pytest.mark.parametrize("order", ["stop-first", "start-first"])
@pytest.mark.parametrize("wanted", [{"replicas": 5}, {"Mode": GLOBAL}])
async def test_a_service_has_one_task_in_each_slot(swarm, wanted, order):
    async with two_leaders(swarm):
        web = await swarm.start(nodes=5, running=5, **wanted)
        assert set(places(web).values()) == {1}
        await web.update(image="new", UpdateConfig={"Order": order, "Parallelism": 0})
        await sleep(60)
    assert set(places(web).values()) == {2}


async def test_a_drained_task_with_a_volume_gets_one_successor(swarm):
    async with two_leaders(swarm):
        web = await swarm.start(nodes=3, Mounts=moving())
        await swarm.change_node(web.running[0].node_id, Availability="drain")
        await sleep(60)
    assert len(web.tasks()) == 2

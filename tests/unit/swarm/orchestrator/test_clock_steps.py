"""The orchestration while the time of day steps, in virtual time."""

from asyncio import sleep
from itertools import pairwise

import pytest

from sampan.swarm.model import ScalingStatus
from sampan.swarm.orchestrator.scaling import CPU_UNIT, Scaling, decide_replicas
from sampan.swarm.states import NodeState, TaskState
from simulation.virtual import NANOS, START_NS, until
from unit.swarm.orchestrator.test_scheduled import begin

MONTH_NS = 30 * 86400 * NANOS


@pytest.mark.parametrize("step_ns", [-20 * NANOS, -MONTH_NS, MONTH_NS])
async def test_a_crashing_task_keeps_its_restart_delay(swarm, step_ns):
    await swarm.keep_history(-1)
    swarm.behave(runs_for_s=1, ends=TaskState.FAILED)
    web = await swarm.create(1)
    await until(lambda: len(web.tasks()) == 2)
    await sleep(1)  # in its delay
    swarm.clock.ahead_ns = step_ns
    await sleep(60)
    later = sorted(web.tasks(), key=lambda task: task.first_version)[2:]
    assert len(later) in range(8, 11)
    assert all(
        earlier.created_ns + 5 * NANOS <= after.created_ns for earlier, after in pairwise(later)
    )


async def test_an_update_replaces_future_dated_tasks(swarm):
    swarm.clock.ahead_ns = MONTH_NS
    web = await swarm.start(1, replicas=2)
    swarm.clock.ahead_ns = 0
    await web.roll(image="web:2", UpdateConfig={"Order": "start-first"})
    assert web.images == {"web:2": 2}


@pytest.mark.parametrize("lasts_s", [5, 500])
async def test_a_schedule_follows_the_corrected_clock(swarm, lasts_s):
    web = await begin(swarm, schedule="* * * * *", lasts_s=lasts_s)
    swarm.clock.ahead_ns = MONTH_NS
    await sleep(85)
    swarm.clock.ahead_ns = 0
    before = web.record.job.iteration
    assert before
    await sleep(lasts_s + 60)
    assert before < web.record.job.iteration <= before + 2
    assert web.record.job.last_execution_ns <= swarm.clock.now_ns()


async def test_tasks_of_a_node_with_a_future_dated_loss_are_orphaned_after_a_day(swarm):
    web = await swarm.start(1)
    swarm.clock.ahead_ns = MONTH_NS
    await swarm.node_state(swarm.nodes[0], NodeState.DOWN)
    await sleep(1)
    swarm.clock.ahead_ns = 0
    await sleep(86000)
    assert not web.tasks(TaskState.ORPHANED)
    await sleep(600)
    assert not web.tasks(TaskState.RUNNING)


def test_autoscaling_distrusts_future_timestamps():
    scaling = Scaling(min_replicas=1, max_replicas=9, cpu=50, cooldown_ns=60 * NANOS)
    ahead = ScalingStatus(changed_ns=START_NS + MONTH_NS, low_since_ns=START_NS + MONTH_NS)
    assert decide_replicas(scaling, 2, {CPU_UNIT: [100, 100]}, ahead, START_NS)[0] == 4
    assert (
        decide_replicas(scaling, 2, {CPU_UNIT: [1, 1]}, ahead, START_NS)[1].low_since_ns == START_NS
    )

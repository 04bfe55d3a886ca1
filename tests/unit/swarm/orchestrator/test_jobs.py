from asyncio import sleep
from collections import Counter

from sampan.swarm.states import TaskState
from simulation.agents import Behaviour
from simulation.objects import GLOBAL_JOB, job
from simulation.virtual import NANOS, until

COMPLETE = TaskState.COMPLETE
FAILED = TaskState.FAILED


async def test_a_replicated_job_runs_max_concurrent_tasks_until_all_have_completed(swarm):
    swarm.behave(runs_for_s=2, ends=COMPLETE)
    web = await swarm.create(nodes=2, Mode=job(2, 5))
    most = 0
    while len(web.tasks(COMPLETE)) < 5:
        most = max(most, len(web.tasks(TaskState.RUNNING)))
        await sleep(0.05)
    assert most == 2
    await sleep(30)
    assert [(t.slot, t.desired_state) for t in web.tasks()] == [(n, COMPLETE) for n in range(1, 6)]


async def test_a_failure_is_tried_again_in_its_slot_up_to_the_limit(swarm):
    swarm.agents.behave = lambda t: Behaviour(runs_for_s=1, ends=COMPLETE if t.slot > 1 else FAILED)
    web = await swarm.create(2, Mode=job(2, 3), RestartPolicy={"MaxAttempts": 2, "Delay": NANOS})
    await sleep(60)
    counts = Counter((task.slot, task.status.state) for task in web.tasks())
    assert counts == {(1, FAILED): 3, (2, COMPLETE): 1, (3, COMPLETE): 1}


async def test_a_new_iteration_starts_from_scratch_and_removes_the_old_tasks(swarm):
    swarm.behave(runs_for_s=2, ends=COMPLETE)
    web = await swarm.create(nodes=2, Mode=job(3, 3))
    await until(lambda: len(web.tasks(COMPLETE)) == 3)
    await web.update(image="other")
    await sleep(10)
    assert {(task.job_iteration, task.status.state) for task in web.tasks()} == {(1, COMPLETE)}


async def test_a_global_job_runs_once_on_each_node_also_on_new_ones(swarm):
    swarm.behave(runs_for_s=2, ends=COMPLETE)
    web = await swarm.create(nodes=2, Mode=GLOBAL_JOB)
    await until(lambda: len(web.tasks(COMPLETE)) == 2)
    await swarm.add_nodes(1)
    await sleep(30)
    assert sorted(task.node_id for task in web.tasks()) == sorted(swarm.nodes)
    assert web.tasks() == web.tasks(COMPLETE)

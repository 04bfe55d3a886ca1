from asyncio import sleep

from sampan.swarm.orchestrator.replicated import list_free_slots, split_surplus
from sampan.swarm.states import TaskState
from simulation.objects import task
from simulation.virtual import until


def split(count, *places):
    """Return the numbers of the kept and the surplus slots, of tasks by (node, state)."""
    slots = [[task(f"t{n}", state, slot=n, node_id=at)] for n, (at, state) in enumerate(places, 1)]
    return [sorted(slot[0].slot for slot in part) for part in split_surplus(slots, count)]


def test_scaling_down_leaves_an_even_spread():
    assert split(3, *((node, TaskState.RUNNING) for node in "aaabc")) == [[1, 4, 5], [2, 3]]


def test_scaling_down_removes_unassigned_then_non_running_tasks_first():
    running = [(node, TaskState.RUNNING) for node in "ab"]
    places = ("", TaskState.PENDING), ("a", TaskState.STARTING), *running
    assert [split(count, *places)[1] for count in (3, 2)] == [[1], [1, 2]]


def test_the_lowest_free_slot_numbers_are_used():
    assert list(list_free_slots({1: 0, 3: 0}, 3)) == [2, 4, 5]
    assert list(list_free_slots({}, -1)) == []


async def test_scaling_up_quickly_then_down_and_to_zero(swarm):
    web = await swarm.start(nodes=3)
    took = await web.scale(50)
    assert sorted(web.loads.values()) == [16, 17, 17]
    assert round(await web.scale(250), 3) == round(took, 3) < 1  # agents need half a second
    await web.scale(4)
    await until(lambda: len(web.tasks()) == 4)
    await web.scale(0)
    await until(lambda: not web.tasks())


async def test_a_reused_slot_waits_until_its_old_task_is_down(swarm):
    swarm.behave(stops_s=8)
    web = await swarm.start(nodes=1, replicas=2)
    await web.update(replicas=1)
    await sleep(1)
    assert 6.5 < await web.scale(2) < 9
    assert {task.slot for task in web.running} == {1, 2}


async def test_a_slot_with_a_completed_task_counts_as_a_replica(swarm):
    swarm.behave(runs_for_s=1, ends=TaskState.COMPLETE)
    web = await swarm.create(nodes=1, replicas=2, RestartPolicy={"Condition": "on-failure"})
    await sleep(10)
    await swarm.new_leader()
    await sleep(10)
    assert [task.status.state for task in web.tasks()] == [TaskState.COMPLETE] * 2


async def test_tasks_of_a_removed_service_are_deleted_once_they_are_down(swarm):
    web = await swarm.start(nodes=2, replicas=3)
    await web.remove()
    await sleep(0.2)
    assert {task.desired_state for task in web.tasks()} == {TaskState.REMOVE}
    await until(lambda: not web.tasks())

"""Services that scale by themselves: decisions, and the loop around them in virtual time."""

from random import Random

import msgspec
import pytest

from sampan.lib.concurrency.clock import NANOS
from sampan.swarm.model import ScalingStatus, Service
from sampan.swarm.orchestrator.autoscaler import Autoscaler, describe_loads
from sampan.swarm.orchestrator.policies import get_replicas
from sampan.swarm.orchestrator.scaling import (
    CPU,
    REQUESTS,
    Scaling,
    compute_replicas,
    decide_replicas,
    describe_load,
)
from sampan.swarm.service_labels import keep_scaled_replicas, set_replicas
from sampan.swarm.store.interface import Update
from simulation.swarm import spec

WISH = Scaling(least=2, most=10, cpu=50, calm_ns=300 * NANOS)
LABELS = {
    "org.sampan.scale.min": "2",
    "org.sampan.scale.max": "6",
    "org.sampan.scale.cpu": "50%",
    "org.sampan.scale.calm": "5m",
}


@pytest.mark.parametrize(
    ("count", "loads", "wanted"),
    [
        (4, [50] * 4, 4),
        (4, [54] * 4, 4),  # near enough
        (4, [70] * 4, 6),
        (4, [100, 0, 0, 0], 2),
        (2, [400, 400], 4),  # at most twice as many
        (8, [99] * 8, 10),
        (4, [0] * 4, 2),
    ],
)
def test_how_many_a_load_needs(count, loads, wanted):
    assert compute_replicas(WISH, count, {CPU: loads})[0] == wanted


def test_of_two_aims_the_one_that_needs_more_counts_and_is_told():
    wish = Scaling(least=1, most=10, cpu=50, calm_ns=60 * NANOS, requests=20)
    count, status = decide_replicas(
        wish, 2, {CPU: [60, 60], REQUESTS: [30, 50]}, ScalingStatus(), 40 * NANOS
    )
    assert (count, status.before, status.after) == (4, 2, 4)
    assert status.reason == "40 connections/s for each task, 20 aimed at"
    calm = {CPU: [5] * 4, REQUESTS: [9] * 4}
    count, status = decide_replicas(wish, 4, calm, status, 80 * NANOS)
    assert (count, status.after) == (4, 4)
    count, status = decide_replicas(wish, 4, calm, status, 140 * NANOS)
    assert (count, status.reason) == (
        2,
        "fewer would have done for 60 s; 9 connections/s for each task, 20 aimed at",
    )


def test_more_at_once_fewer_after_the_calm_time():
    count, status, history = 2, ScalingStatus(), []
    for second in range(0, 1200, 15):
        load = 400 if 60 <= second < 300 else 80  # of all tasks together
        before = count
        count, status = decide_replicas(
            WISH, count, {CPU: [load // count] * count}, status, second * NANOS
        )
        if count != before:
            history.append((second, count))
    assert history == [(60, 4), (90, 8), (600, 2)]


def test_a_load_that_goes_up_and_down_moves_little():
    random, count, status, changes = Random(3), 4, ScalingStatus(), 0
    for second in range(0, 7200, 15):
        loads = [random.randrange(25, 75) for _ in range(count)]
        before = count
        count, status = decide_replicas(WISH, count, {CPU: loads}, status, second * NANOS)
        changes += count != before
        assert 2 <= count <= 10
    assert changes <= 24


async def test_it_follows_the_load_and_survives_its_leader(swarm):
    async def load(swarm, service_id, cpu):
        for task in swarm.running_tasks(service_id):
            status = msgspec.structs.replace(task.status, cpu=cpu)
            await swarm.store.apply(Update(msgspec.structs.replace(task, status=status)))

    await swarm.add_nodes(2)
    service_id = await swarm.start(spec(replicas=1, Labels=LABELS), 2)
    assert all(task.metered for task in swarm.running_tasks(service_id))
    await swarm.pass_s(40)
    await load(swarm, service_id, 100)
    await swarm.until_running(service_id, 4)
    await load(swarm, service_id, 10)
    shown = describe_loads(swarm.service(service_id), swarm.tables)
    assert shown == "10% of a processor for each task, 50 aimed at"
    await swarm.pass_s(200)
    await swarm.new_leader()
    await swarm.pass_s(90)
    assert len(swarm.running_tasks(service_id)) == 4
    await swarm.pass_s(90)  # five minutes in all
    assert len(swarm.running_tasks(service_id)) == 2
    assert swarm.status(service_id) == ""


def test_what_clients_send_back_does_not_count():
    old = set_replicas(spec(Labels=LABELS), 5)
    assert get_replicas(keep_scaled_replicas(spec(replicas=2, Labels=LABELS), old)) == 5
    assert get_replicas(keep_scaled_replicas(spec(replicas=9, Labels=LABELS), None)) == 6
    assert get_replicas(keep_scaled_replicas(spec(replicas=9), old)) == 9


def test_updates_say_that_the_number_stays(manager_with_service):
    manager, version = manager_with_service
    wanted = spec(replicas=9, Labels=LABELS)
    answer = manager.do(manager.control.services.update("web", version, wanted))
    assert answer.Warnings == ["service web scales by itself: its number of replicas stays 2"]
    assert get_replicas(manager.store.tables.all(Service)[0].spec) == 2
    assert manager.control.services.inspect("web").Load == "not yet measured for all tasks"


@pytest.fixture
def manager_with_service():
    from unit.swarm.control.conftest import Manager

    made = Manager()
    made.do(made.control.services.create(spec(replicas=1, Labels=LABELS)))
    return made, made.control.services.inspect("web").Version.Index


async def test_reports_of_loads_cost_one_look_each_and_no_more_later(swarm):
    await swarm.add_nodes(1)
    service_id = await swarm.start(spec(replicas=2, Labels=LABELS), 2)
    for number in range(60):  # not at the same moment of each period
        [task, _] = swarm.running_tasks(service_id)
        status = msgspec.structs.replace(task.status, cpu=45 + number % 2 * 10)
        await swarm.store.apply(Update(msgspec.structs.replace(task, status=status)))
        await swarm.pass_s(0.7)
    scaler = next(part for part in swarm.parts if isinstance(part, Autoscaler))
    before = scaler.planned
    await swarm.pass_s(600)
    assert scaler.planned - before <= 45


@pytest.mark.parametrize(("limited", "unit"), [(False, "a processor"), (True, "the CPU limit")])
def test_a_load_says_what_it_is_a_share_of(limited, unit):
    wish = Scaling(least=1, most=2, cpu=70, calm_ns=0, has_cpu_limit=limited)
    assert describe_load(wish, CPU, [40, 46]) == f"43% of {unit} for each task, 70 aimed at"

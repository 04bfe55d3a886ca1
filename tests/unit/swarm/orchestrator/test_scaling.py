"""Services that scale by themselves: decisions, and the loop around them in virtual time."""

from asyncio import sleep
from random import Random

import pytest
from msgspec.structs import replace

from sampan.lib.units import NANOS
from sampan.swarm.model import ScalingStatus
from sampan.swarm.orchestrator.autoscaler import Autoscaler, describe_loads
from sampan.swarm.orchestrator.policies import get_replicas
from sampan.swarm.orchestrator.scaling import (
    CPU_UNIT,
    REQUESTS_UNIT,
    Scaling,
    compute_replicas,
    decide_replicas,
    describe_load,
)
from sampan.swarm.service_labels import keep_scaled_replicas, with_replicas
from simulation.objects import change, spec
from unit.swarm.control.conftest import Manager

WISH = Scaling(min_replicas=2, max_replicas=10, cpu=50, cooldown_ns=300 * NANOS)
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
def test_the_replica_count_for_a_load(count, loads, wanted):
    assert compute_replicas(WISH, count, {CPU_UNIT: loads})[0] == wanted


def test_the_target_that_needs_more_replicas_wins_and_is_reported():
    wish = Scaling(min_replicas=1, max_replicas=10, cpu=50, cooldown_ns=60 * NANOS, requests=20)
    busy = {CPU_UNIT: [60, 60], REQUESTS_UNIT: [30, 50]}
    count, status = decide_replicas(wish, 2, busy, ScalingStatus(), 40 * NANOS)
    assert (count, status.before, status.after) == (4, 2, 4)
    assert status.reason == "40 connections/s per task, target 20"
    calm = {CPU_UNIT: [5] * 4, REQUESTS_UNIT: [9] * 4}
    count, status = decide_replicas(wish, 4, calm, status, 80 * NANOS)
    assert (count, status.after) == (4, 4)
    count, status = decide_replicas(wish, 4, calm, status, 140 * NANOS)
    why = "fewer replicas would have been enough for 60 s; 9 connections/s per task, target 20"
    assert (count, status.reason) == (2, why)


def list_changes(count, seconds, measure):
    """Return (second, replicas) for each change, with loads that are measured every 15 seconds."""
    status = ScalingStatus()
    changes = []
    for second in range(0, seconds, 15):
        before = count
        loads = {CPU_UNIT: [measure(second, count) for _ in range(count)]}
        count, status = decide_replicas(WISH, count, loads, status, second * NANOS)
        changes += [(second, count)] if count != before else []
    return changes


def test_scaling_up_is_immediate_and_scaling_down_waits_for_the_cooldown():
    changes = list_changes(
        2, 1200, lambda second, count: (400 if 60 <= second < 300 else 80) // count
    )
    assert changes == [(60, 4), (90, 8), (600, 2)]


def test_a_fluctuating_load_causes_little_scaling():
    random = Random(3)
    changes = list_changes(4, 7200, lambda *_: random.randrange(25, 75))
    assert len(changes) <= 24
    assert all(2 <= count <= 10 for _, count in changes)


async def report_load(swarm, tasks, cpu):
    for task in tasks:
        await change(swarm.store, task, status=replace(task.status, cpu=cpu))


async def test_autoscaling_follows_the_load_and_survives_a_leader_change(swarm):
    web = await swarm.start(nodes=2, running=2, Labels=LABELS)
    assert all(task.metered for task in web.running)
    await sleep(40)
    await report_load(swarm, web.running, 100)
    await web.until_running(4)
    await report_load(swarm, web.running, 10)
    shown = describe_loads(web.record, swarm.tables)
    assert shown == "10% of one CPU per task, target 50"
    await sleep(200)
    await swarm.new_leader()
    await sleep(90)
    assert len(web.running) == 4
    await sleep(90)  # five minutes in all
    assert (len(web.running), web.status) == (2, "")


def test_a_replica_count_sent_back_by_a_client_is_ignored():
    old = with_replicas(spec(Labels=LABELS), 5)
    assert get_replicas(keep_scaled_replicas(spec(replicas=2, Labels=LABELS), old)) == 5
    assert get_replicas(keep_scaled_replicas(spec(replicas=9, Labels=LABELS), None)) == 6
    assert get_replicas(keep_scaled_replicas(spec(replicas=9), old)) == 9


def test_an_update_warns_that_the_replica_count_is_unchanged():
    manager = Manager()
    manager.service(Labels=LABELS)
    answer = manager.update(Mode={"Replicated": {"Replicas": 9}}, Labels=LABELS)
    assert answer.Warnings == ["service web autoscales: its number of replicas remains 2"]
    assert get_replicas(manager.web.spec) == 2
    assert manager.control.services.inspect("web").Load == "not yet measured for all tasks"


async def test_each_load_report_triggers_one_evaluation_and_none_later(swarm):
    web = await swarm.start(nodes=1, replicas=2, Labels=LABELS)
    for number in range(60):  # not at the same moment of each period
        await report_load(swarm, web.running[:1], 45 + number % 2 * 10)
        await sleep(0.7)
    scaler = next(part for part in swarm.parts if isinstance(part, Autoscaler))
    before = scaler.planned_count
    await sleep(600)
    assert scaler.planned_count - before <= 45


@pytest.mark.parametrize(("limited", "unit"), [(False, "one CPU"), (True, "the CPU limit")])
def test_a_load_percentage_states_its_base(limited, unit):
    wish = Scaling(min_replicas=1, max_replicas=2, cpu=70, cooldown_ns=0, has_cpu_limit=limited)
    assert describe_load(wish, CPU_UNIT, [40, 46]) == f"43% of {unit} per task, target 70"

"""A swarm's faults that no leader has made a problem of."""

from unittest.mock import AsyncMock, Mock

import pytest

from sampan.recorder.reports import report_status
from sampan.recorder.swarm import leader as swarm_leader
from sampan.recorder.swarm.watch import SwarmHealth
from sampan.wire.recorder.records import RecordedFact
from sampan.wire.swarm_views import SwarmInfo
from unit.recorder.recorders import open_recorder


async def test_a_persistently_missing_leader_is_a_problem(shared, monkeypatch):
    is_leaderless = True
    async with open_recorder(shared) as recorder:
        watch = swarm_leader.make_leader_watch(
            lambda: is_leaderless, SwarmInfo, recorder.problems.open
        )
        recorder.events.watches.append(watch)
        await recorder.refresh()
        assert not recorder.problems.open, "an election takes a moment"
        for lasting_s in (0, 75):  # an open problem stays, as after a restart
            monkeypatch.setattr(swarm_leader, "FAILURE_THRESHOLD_S", lasting_s)
            await recorder.refresh()
            assert "the swarm" in recorder.problems.open
        is_leaderless = False
        await recorder.refresh()
        assert not recorder.problems.open


async def test_status_shows_a_failure_before_it_is_a_problem(shared):
    fault = RecordedFact(Subject="node two", Kind="swarm", Time=1, What="went down")
    async with open_recorder(shared) as recorder:
        health = {"node one": SwarmHealth(), "node two": SwarmHealth(outage=fault)}
        recorder.swarm.find_view = lambda: Mock(check_health=lambda: health)
        await recorder.refresh()
        status = await report_status(recorder, AsyncMock(describe=AsyncMock(return_value=None)))
    assert "node two went down" in status.Advice[0].Text


async def test_a_persistently_rejected_node_is_a_problem(shared, monkeypatch):
    state = "error"
    async with open_recorder(shared) as recorder:
        watch = swarm_leader.make_membership_watch(
            lambda: SwarmInfo(LocalNodeState=state), recorder.problems.open
        )
        recorder.events.watches.append(watch)
        await recorder.refresh()
        assert not recorder.problems.open, "the owner may be about to leave or unlock"
        monkeypatch.setattr(swarm_leader, "FAILURE_THRESHOLD_S", 0)
        for state in ("error", "inactive", "locked", "active"):
            await recorder.refresh()
            assert ("this node" in recorder.problems.open) == (state in {"error", "locked"})


async def test_a_restart_does_not_resolve_the_problem_before_the_swarm_has_started(monkeypatch):
    watch = swarm_leader.make_membership_watch(SwarmInfo, {"this node"})
    assert await watch.find()
    monkeypatch.setattr(swarm_leader, "STARTUP_GRACE_S", 0)
    assert not await watch.find()


async def test_a_locked_node_is_advice_until_it_is_a_problem():
    locked = SwarmInfo(LocalNodeState="locked")
    (advice,) = await swarm_leader.advise_on_membership(locked, ())
    assert "sampan swarm unlock" in repr(advice)
    assert not await swarm_leader.advise_on_membership(locked, {"this node"})


@pytest.mark.parametrize("state", ["locked", "error", "pending", "active", "inactive"])
async def test_a_node_that_cannot_see_a_leader_leaves_the_problem_as_it_is(state, monkeypatch):
    monkeypatch.setattr(swarm_leader, "STARTUP_GRACE_S", 0)
    monkeypatch.setattr(swarm_leader, "FAILURE_THRESHOLD_S", 0)
    standing = SwarmInfo(LocalNodeState=state)
    problems = set()
    watch = swarm_leader.make_leader_watch(lambda: False, lambda: standing, problems)
    assert not await watch.find()
    problems.add("the swarm")
    assert bool(await watch.find()) == (state not in {"active", "inactive"})

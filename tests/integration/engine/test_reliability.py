"""The rounds of `scripts/reliability`, reduced: few kills, cuts and execs of each kind."""

import pytest

from faults.full_disk import fills
from faults.hub_load import hub_load
from faults.kills import kills
from faults.masses import masses
from faults.power_cut import IS_POSSIBLE, cuts
from faults.prunes import prune_on_small_disk

pytestmark = pytest.mark.timeout(180)


def test_a_daemon_killed_under_load_loses_nothing():
    assert kills(10, containers=10).faults == []


def test_a_disk_that_fills_up_at_any_write_needs_no_repair():
    assert fills(2).faults == []


@pytest.mark.skipif(not IS_POSSIBLE, reason="no loop devices here")
def test_acknowledged_changes_survive_a_power_cut():
    assert cuts(2).faults == []


@pytest.mark.skipif(not IS_POSSIBLE, reason="no loop devices here")
def test_prunes_free_a_small_disk_and_kills_lose_nothing_of_the_trash():
    assert prune_on_small_disk(2, seed=1, jobs_mb=(60, 15)).faults == []


def test_many_containers_and_execs_leave_nothing_behind():
    assert masses(containers=20, execs=200).faults == []


def test_a_hub_under_load_with_garbage_collection_loses_nothing():
    assert hub_load(clients=8, seconds=5, seed=1).faults == []

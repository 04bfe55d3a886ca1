"""A short run of `scripts/reliability year`, the test that crosses all features."""

import pytest

from faults.year.machine import live_years, replay

pytestmark = pytest.mark.timeout(1200)

SEED = 5
STEPS = 20
# Steps that have found a fault, and that no simpler test repeats.
FOUND = """
update db broken docker-compose & kill KILL at set-back  # db's successor was taken for a migration
release notes good & update notes good at held-still  # the owner's removal gave an alert
"""


def test_invariants_hold_while_a_user_and_scheduled_tasks_use_all_features():
    outcome = live_years(STEPS, SEED)
    assert outcome.faults == [], f"scripts/reliability year --seed {SEED} --steps {STEPS}"
    assert outcome.figures["steps"] == STEPS


def test_steps_that_once_violated_an_invariant_now_preserve_it():
    assert replay(FOUND).faults == []


def test_a_deploy_with_a_migration_and_a_sidecar_survives_a_killed_daemon():
    steps = """
    migrate wiki good & kill KILL at stopped
    migrate wiki broken & kill TERM at starting 6
    """
    assert replay(steps).faults == []

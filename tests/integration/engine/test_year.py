"""A short run of `scripts/reliability year`, the test that crosses all features."""

import os
import subprocess
import sys

import pytest

from faults.year.machine import live_years, replay
from integration.harness import ROOT

pytestmark = pytest.mark.timeout(1200)

STEPS = 20
# Steps that have found a fault, and that no simpler test repeats.
FOUND = """
update db broken docker-compose & kill KILL at set-back  # db's successor was taken for a migration
release notes good & update notes good at held-still  # the owner's removal gave an alert
"""


def choose_seed():
    """Return the commit's number, which scripts/test exports except in a full run."""
    if number := os.environ.get("SAMPAN_TEST_TURN"):
        return int(number)
    words = ["git", "rev-parse", "--short=6", "HEAD"]
    commit = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, check=False).stdout
    return int(commit or "0", 16)


def test_no_law_breaks_while_an_owner_and_the_night_use_all_features(capsys):
    seed = choose_seed()
    again = f"scripts/reliability year --seed {seed} --steps {STEPS}"
    with capsys.disabled():
        sys.stdout.write(f"\nThe year's seed is {seed}: {again}\n")
    outcome = live_years(STEPS, seed)
    assert outcome.faults == [], again
    assert outcome.figures["steps"] == STEPS


@pytest.mark.tour
def test_steps_that_once_broke_a_law_hold_it():
    assert replay(FOUND).faults == []

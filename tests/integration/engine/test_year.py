"""A short run of `scripts/reliability year`, the test that crosses all features."""

import pytest

from bench.reliability.year.machine import live_years

pytestmark = pytest.mark.timeout(600)


def test_no_law_breaks_while_an_owner_and_the_night_use_all_features():
    outcome = live_years(20, seed=1)
    assert outcome.faults == []
    assert outcome.figures["steps"] == 20

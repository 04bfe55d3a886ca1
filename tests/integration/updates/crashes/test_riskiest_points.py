"""The crashes that the default test run includes."""

import pytest

from integration.updates.crashes.crashed_shop import UP, WITH_DATA


@pytest.mark.timeout(900)
def test_the_project_reaches_one_release_after_crashes_at_the_riskiest_points(shop):
    assert shop.crash(UP, "starting", 2)  # the migration
    assert shop.crash(UP, "switched", 3)  # the sidecar still has its interim name
    assert shop.crash(WITH_DATA, "change-saved", 4)  # `restart: always` starts the bad release

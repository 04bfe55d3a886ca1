"""Kill the daemon at each stopping point of a data rollback."""

import pytest

from integration.updates.crashes.crashed_shop import SHARED_POINTS, WITH_DATA


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("point", [*SHARED_POINTS, "setting-back"])
def test_the_project_reaches_one_release_after_a_crash(shop, point):
    assert shop.crash_at_every_visit(WITH_DATA, point) > 0, "the command never passes this point"

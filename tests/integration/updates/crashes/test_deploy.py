"""Kill the daemon at each stopping point of a deploy."""

import pytest

from integration.updates.crashes.crashed_shop import SHARED_POINTS, UP


@pytest.mark.slow
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("point", [*SHARED_POINTS, "held-still", "stopped", "on-trial"])
def test_the_project_reaches_one_release_after_a_crash(shop, point):
    assert shop.crash_at_every_visit(UP, point) > 0, "the command never passes this point"

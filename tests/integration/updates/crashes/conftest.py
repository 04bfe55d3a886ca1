import pytest

from integration.points.holds import running_with_points
from integration.updates.crashes.crashed_shop import CrashedShop


@pytest.fixture
def shop(tmp_path):
    with running_with_points() as (engine, points):
        yield CrashedShop(engine, points, tmp_path)

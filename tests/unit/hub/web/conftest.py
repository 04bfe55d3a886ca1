"""Here people use browsers."""

import pytest

from unit.hub.whole import Visitor


@pytest.fixture
def alice(harbour):
    return Visitor(harbour, "alice")


@pytest.fixture
def eve(harbour):
    return Visitor(harbour, "eve")

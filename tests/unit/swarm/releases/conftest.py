import pytest

from simulation.stacks import Stack


@pytest.fixture
def stack():
    return Stack().running()

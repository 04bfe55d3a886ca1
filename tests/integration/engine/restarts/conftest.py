"""The tests of this folder may kill their engine: each file has one of its own."""

import pytest

from integration.engine.restarts.forks import ForkingEngine
from integration.engine.scenes import tidy


@pytest.fixture(scope="module")
def file_engine(forker):
    with ForkingEngine(forker).running() as engine:
        yield engine


@pytest.fixture
def engine(file_engine):
    yield file_engine
    tidy(file_engine)
    file_engine.call("POST", "/trash/empty")  # its containers keep their homes and images
    assert not list(file_engine.home.glob("data/volumes/.removed/*"))

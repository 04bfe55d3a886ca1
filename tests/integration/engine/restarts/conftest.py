"""The tests of this folder may kill their engine: each file has one of its own."""

import pytest

from integration.engine.scenes import tidy
from integration.harness import Engine


@pytest.fixture(scope="module")
def file_engine():
    with Engine().running() as engine:
        yield engine


@pytest.fixture
def engine(file_engine):
    yield file_engine
    tidy(file_engine)
    file_engine.call("POST", "/trash/empty")  # its containers keep their homes and images
    assert not list(file_engine.home.glob("data/volumes/.removed/*"))

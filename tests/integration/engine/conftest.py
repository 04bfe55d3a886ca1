"""Each test of this folder runs twice: through the real docker CLI and through our own."""

import pytest

from integration.engine.scenes import tidy


@pytest.fixture(params=["docker", "sampan"])
def cli(request, engine):
    yield getattr(engine, request.param)
    engine.remove_containers()


@pytest.fixture
def cleaned(engine):
    """Remove containers, volumes and networks after a test."""
    yield
    tidy(engine)

"""Each test of this folder runs twice: through the real docker CLI and through our own."""

import pytest


@pytest.fixture(params=["docker", "sampan"])
def cli(request, engine):
    yield getattr(engine, request.param)
    engine.remove_containers()


@pytest.fixture
def cleaned(engine):
    """Remove containers, volumes and networks after a test."""
    yield
    engine.remove_containers()
    for volume in engine.call("GET", "/volumes")["Volumes"] or ():
        engine.call("DELETE", f"/volumes/{volume['Name']}")
    engine.call("POST", "/networks/prune")

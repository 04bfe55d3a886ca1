import pytest

from unit.cli.commands.service import DIGEST, SERVICE


@pytest.fixture
def registry(engine):
    platforms = [{"architecture": "amd64", "os": "linux"}]
    answer = {"Descriptor": {"digest": DIGEST}, "Platforms": platforms}
    engine.on("GET", "/distribution/nginx:latest/json", answer)
    engine.on("POST", "/services/create", {"ID": SERVICE["ID"]}, 201)


@pytest.fixture
def create(sampan, engine, registry):
    """Create a service of nginx with these flags, and return the spec that was sent."""

    def run(flags, command=""):
        outcome = sampan(f"service create -d {flags} nginx {command}")
        assert (outcome.status, outcome.out) == (0, SERVICE["ID"] + "\n"), outcome.err
        return engine.sent

    return run


@pytest.fixture
def update(sampan, engine):
    """Update SERVICE, whose spec has `members` instead, and return the spec that was sent."""

    def run(flags, **members):
        engine.on("GET", "/services/web", SERVICE | {"Spec": SERVICE["Spec"] | members})
        engine.on("POST", f"/services/{SERVICE['ID']}/update", {"Warnings": None})
        outcome = sampan(f"service update -d {flags} web")
        assert outcome.status == 0, outcome.err
        return engine.sent

    return run

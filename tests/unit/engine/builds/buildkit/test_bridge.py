"""What a frontend in a container may not do: reach other builds, or more than its client allows."""

import asyncio
from types import SimpleNamespace

import pytest

from sampan.builder.cache.namespace import NAMESPACE_ARGUMENT
from sampan.builder.entitlements import EntitlementNotGranted
from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.build_call import FrontendResult
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.wire.buildkit.control import SolveRequest


@pytest.fixture
def run(monkeypatch):
    """run(build_of, *requests) returns what the built-in frontend was asked last."""
    asked = SimpleNamespace()

    async def build_dockerfile(jobs, posted, frontend, attributes, call):
        asked.attributes = attributes
        asked.call = call
        return FrontendResult()

    async def main(build_of, *requests):
        bridge = Bridge(jobs=None, posted_uploads=None, worker=None, make_methods=None)
        build = build_of(RunningBuild(SolveRequest(Ref="a")))
        for attributes in requests:
            await bridge.run_frontend(build, "dockerfile.v0", attributes, {})
            build = build.create_child({})
        return asked

    monkeypatch.setattr("sampan.engine.builds.buildkit.bridge.build_dockerfile", build_dockerfile)
    return lambda *given: asyncio.run(main(*given))


def test_a_frontend_is_confined_to_the_cache_namespace_of_its_build(run):
    def place(client):
        client.cache_namespace = "alice"
        return client

    solved = run(place, {f"build-arg:{NAMESPACE_ARGUMENT}": "bob"})
    assert (
        solved.attributes[f"build-arg:{NAMESPACE_ARGUMENT}"]
        == solved.call.cache_namespace
        == "alice"
    )


def test_a_frontend_gets_the_hosts_network_only_if_its_client_has_it(run):
    wish = {"force-network-mode": "host"}
    with pytest.raises(EntitlementNotGranted, match=r"network\.host is not allowed"):
        run(lambda client: client.create_child({}), wish)
    with pytest.raises(EntitlementNotGranted):
        run(lambda client: client, {}, wish)
    assert run(lambda client: client, wish, wish, wish).attributes["force-network-mode"] == "host"


def test_a_frontend_stays_within_the_limits_of_its_client(run):
    client = {"memory": "100", "cgroup-parent": "mine"}
    solved = run(lambda build: build, client, {"memory": "0", "cpuquota": "5"}, {"memory": "9"})
    assert (solved.attributes["memory"], solved.attributes["cgroup-parent"]) == ("100", "mine")
    assert solved.attributes["cpuquota"] == ""
    assert solved.call.host.Memory == 100  # of its own definitions

"""Two accounts whose builds share one engine: neither gets at what the other has left there."""

import re

import pytest

from integration.hub.yard import Yard
from sampan.hub.accounts.permissions import Role

pytestmark = pytest.mark.timeout(180)

CHANCE = "head -c 16 /dev/urandom | md5sum"


@pytest.fixture(scope="module")
def alice(tmp_path_factory, engine):
    yard = Yard(tmp_path_factory.mktemp("yard"), "--builder", engine.host)
    with yard.building(engine):
        yield yard


@pytest.fixture(scope="module")
def base(alice, engine):
    return alice.publish_base(engine)


@pytest.fixture(scope="module")
def bob(alice):
    return alice.neighbour("bob")


def start(yard, dockerfile, **source):
    """A build's number."""
    yard.push(Dockerfile=dockerfile)
    yard.repository("PUT", "/autobuild", source_url=f"file://{yard.bare}", **source)
    return yard.repository("POST", "/builds", source_name="main")["builds"][0]["id"]


def finish(yard, number):
    """How it ended, and its log."""
    build = yard.wait_for_build(number, "success", "failed", "error", seconds=60)
    return build["state"], yard.log(number)


def build(yard, dockerfile, **source):
    return finish(yard, start(yard, dockerfile, **source))


def test_private_images_of_others_are_out_of_reach_by_any_name(alice, bob, base, engine):
    state, log = build(alice, f"FROM {base}\nRUN echo secret > /own\n")
    assert state == "success", log
    own = f"{alice.hub.address}/alice/app"
    state, log = build(alice, f"FROM localhost:{alice.hub.port}/alice/app\n")
    assert state == "success", log
    digest = alice.repository("GET", "/tags/latest")["digest"]
    listed = engine.docker("images", "-a", "--no-trunc", "--format", "{{.ID}} {{.Repository}}")
    kept = [line.split() for line in listed.stdout.splitlines() if "builds.invalid" in line]
    names = [
        own,
        own.replace("127.0.0.1", "localhost"),
        f"{own}@{digest}",
        *(word for pair in kept for word in pair),
    ]
    names += [identifier.removeprefix("sha256:")[:12] for identifier, _ in kept]
    assert len(names) >= 5
    tries = [f"FROM {name}\nRUN cat /own\n" for name in names]
    tries.append(f"FROM {base}\nCOPY --from={own} /own /own\nRUN cat /own\n")
    tries.append(f"FROM {base}\nRUN --mount=from={own},target=/m cat /m/own\n")
    for text in tries:
        state, log = build(bob, text)
        assert state == "failed", (text, log)
        assert "secret\n" not in log
    # who may pull them builds with them, in any repository
    state, log = build(alice, f"FROM {own}\nCOPY --from={own} /own /copy\nRUN cat /copy\n")
    assert state == "success", log
    alice.let("bob", Role.READ)
    state, log = build(bob, f"FROM {own}\nRUN cat /own\n")
    assert state == "success", log


def test_cached_steps_and_cache_mounts_are_isolated_per_account(alice, bob, base, engine):
    text = (
        f"FROM {base}\nRUN {CHANCE} > /chance\n"
        "RUN --mount=type=cache,id=npm,target=/c "
        "ls /c > /seen; touch /c/$(head -c 8 /chance)\n"
    )
    space = {"envvars": {"BUILDKIT_CACHE_MOUNT_NS": "ours"}}
    numbers = [(yard, start(yard, text, **space)) for yard in (alice, bob)]  # at once
    for yard, number in numbers:
        state, log = finish(yard, number)
        assert state == "success", log
    first = alice.run_built(engine, "cat", "/chance", "/seen")
    other = bob.run_built(engine, "cat", "/chance", "/seen")
    assert first != other
    assert len(first.splitlines()) == len(other.splitlines()) == 1, "nothing was in the cache"
    # their own are there the next time
    text += "RUN --mount=type=cache,id=npm,target=/c ls /c\n"
    state, log = build(alice, text)
    assert state == "success", log
    assert log.count("Using cache") >= 2
    assert re.search(rf"^{first[:8]}$", log, re.MULTILINE)
    assert not re.search(rf"^{other[:8]}$", log, re.MULTILINE)

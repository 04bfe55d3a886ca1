"""Commands that meet an update at one of its stopping points."""

import json
from contextlib import closing, contextmanager

import pytest

from integration.harness import BUSYBOX, eventually
from integration.points.holds import running_with_points
from sampan.lib.concurrency.failpoints import StoppingPoint
from sampan.wire.projects.replacement import AUTO_UPDATE

CONFIG = {
    "Image": BUSYBOX,
    "Cmd": ["sleep", "600"],
    "StopSignal": "KILL",
    "Labels": {"org.sampan.update.monitor": "0s", "org.sampan.update.drain": "0s"},
}
BODY = json.dumps({"Config": CONFIG})
REPLACE = "/sampan/containers/idle/replace"
START = "/containers/idle/start"


@pytest.fixture(scope="module")
def holding():
    with running_with_points() as running:
        yield running


@pytest.fixture
def engine(holding):
    engine, _ = holding
    engine.call("POST", "/containers/create?name=idle", CONFIG)
    yield engine
    engine.remove_containers()


@pytest.fixture
def points(holding):
    return holding[1]


@contextmanager
def send(engine, path, body=b""):
    """Yield the connection of a POST that the engine has read; it may wait for the held work."""
    with closing(engine.http()) as connection:
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        engine.call("GET", "/version")
        yield connection


@pytest.mark.parametrize("point", ["planned", "created", "committing", "switched"])
def test_a_start_during_the_update_of_a_stopped_container_takes_effect(engine, points, point):
    with points.hold(StoppingPoint(point)) as hold, send(engine, REPLACE, BODY) as replacing:
        eventually(hold.is_reached)
        with send(engine, START) as starting:
            hold.end()
            check_both_succeeded(engine, replacing, starting)


def test_an_update_during_the_start_of_its_container_leaves_it_running(engine, points):
    with points.hold(StoppingPoint.STARTING) as hold, send(engine, START) as starting:
        eventually(hold.is_reached)
        with send(engine, REPLACE, BODY) as replacing:
            hold.end()
            check_both_succeeded(engine, replacing, starting)


@pytest.mark.parametrize("verb", ["stop", "kill", "kill?signal=TERM"])
def test_a_stop_before_the_successor_is_created_takes_effect(engine, points, verb):
    waits = CONFIG | {"Cmd": ["sh", "-c", "trap exit TERM; sleep 600 & wait"]}
    stop_first = CONFIG["Labels"] | {"org.sampan.update.order": "stop-first"}
    slow = stop_first | {"org.sampan.update.monitor": "1m"}
    engine.remove_containers()
    engine.call("POST", "/containers/create?name=idle", waits)
    engine.call("POST", START)
    eventually(lambda: "sleep" in str(engine.call("GET", "/containers/idle/top")["Processes"][1:]))
    body = json.dumps({"Config": waits | {"Labels": slow}})
    with points.hold(StoppingPoint.PLANNED) as hold, send(engine, REPLACE, body) as replacing:
        eventually(hold.is_reached)
        with send(engine, f"/containers/idle/{verb}") as stopping:
            eventually(lambda: not engine.read_state("idle")["Running"])
            hold.end()
            assert stopping.getresponse().status == 204
        assert b"stopped meanwhile" in replacing.getresponse().read()
    assert engine.call("GET", "/info")["ContainersRunning"] == 0


def check_both_succeeded(engine, replacing, starting):
    assert starting.getresponse().status == 204
    answer = replacing.getresponse()
    assert answer.status == 200
    answer.read()  # to the update's end
    assert engine.read_state("idle")["Running"]
    assert engine.call("GET", "/info")["ContainersRunning"] == 1


def test_a_change_stays_on_record_while_another_one_of_its_project_begins(engine):
    history = "/sampan/projects/site/history"
    config = CONFIG | {"Labels": CONFIG["Labels"] | {"com.docker.compose.project": "site"}}
    for name in ("web", "db"):
        engine.call("POST", f"/containers/create?name={name}", config)
    engine.call("POST", history, {"Command": "up", "Containers": ["web"]})
    engine.call("POST", history, {"Command": AUTO_UPDATE, "Containers": ["db"]})
    engine.request("POST", "/sampan/containers/web/replace", {"Config": config})
    engine.call("POST", history, {"Error": "a later step of `up` has failed"})
    engine.request("POST", "/sampan/containers/db/replace", {"Config": config})
    changes = engine.call("GET", f"{history}?failed=1")
    assert [change["Replaced"][0]["Name"] for change in changes] == ["web", "db"]
    assert not any(change.get("Failed") for change in changes)


def test_a_replacement_that_compose_abandoned_does_not_go_to_the_trash(engine):
    config = CONFIG | {"Labels": {"com.docker.compose.replace": "web-1"}}
    for name in ("site-web-1", "0123456789ab_site-web-1"):
        engine.call("POST", f"/containers/create?name={name}", config)
        engine.call("DELETE", f"/containers/{name}")
    assert engine.call("GET", "/trash")["Items"][0]["Name"] == "site-web-1"


@pytest.mark.parametrize("point", ["planned", "committing"])
def test_a_second_client_does_not_detach_an_update_from_its_change(engine, points, point):
    history = "/sampan/projects/twice/history"
    config = CONFIG | {"Labels": CONFIG["Labels"] | {"com.docker.compose.project": "twice"}}
    engine.call("POST", "/containers/create?name=db", config)
    engine.call("POST", history, {"Command": "first", "Containers": ["db"]})
    replace = "/sampan/containers/db/replace", json.dumps({"Config": config})
    with points.hold(StoppingPoint(point)) as hold, send(engine, *replace) as replacing:
        eventually(hold.is_reached)
        engine.call("POST", history, {"Command": "second", "Containers": ["db"]})
        engine.call("POST", history, {"Error": "it is already being replaced"})
        hold.end()
        replacing.getresponse().read()
    [change] = engine.call("GET", f"{history}?failed=1")
    assert (change["Command"], change.get("Failed", [])) == ("first", [])

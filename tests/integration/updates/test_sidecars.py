"""Containers in the PID namespace of an updated one are stopped before it, and come back."""

import json
import socket
from pathlib import Path

import pytest

from integration.engine.scenes import write_project
from integration.harness import BUSYBOX, eventually
from integration.points.holds import running_with_points
from integration.updates.test_races import CONFIG, send
from sampan.lib.concurrency.failpoints import StoppingPoint

REPLACE = "/sampan/containers/app/replace"
STOP_FIRST = CONFIG["Labels"] | {"org.sampan.update.order": "stop-first"}


@pytest.fixture(scope="module")
def holding():
    with running_with_points() as running:
        yield running


@pytest.fixture
def engine(holding):
    engine, _ = holding
    yield engine
    engine.remove_containers()


def run(engine, name, **config):
    engine.call("POST", f"/containers/create?name={name}", CONFIG | config)
    engine.call("POST", f"/containers/{name}/start")


def await_log(engine, name, word):
    eventually(lambda: word in engine.request("GET", f"/containers/{name}/logs?stdout=1")[1])


def await_return(engine, sharer, owner="app"):
    def read(name):
        pid = engine.wait_for(name, "running")["Pid"]
        return Path(f"/proc/{pid}/ns/pid").readlink()

    assert read(sharer) == read(owner)


def test_a_sidecar_chain_restarts_after_reverting_an_owner_without_a_stop_timeout(engine):
    run(engine, "app", StopTimeout=-1)
    run(engine, "side", HostConfig={"PidMode": "container:app"})
    run(engine, "last", HostConfig={"PidMode": "container:side"})
    broken = CONFIG | {"Labels": STOP_FIRST, "Cmd": ["missing"]}
    assert b"was undone" in engine.request("POST", REPLACE, {"Config": broken})[1]
    await_return(engine, "last")


def test_a_sidecar_restarts_after_a_drain_with_an_open_connection(engine):
    serves = ["sh", "-c", "httpd; echo ready; exec sleep 600"]
    run(engine, "app", Cmd=serves)
    run(engine, "side", HostConfig={"PidMode": "container:app"})
    await_log(engine, "app", b"ready")
    labels = CONFIG["Labels"] | {"org.sampan.update.drain": "20s"}
    address = engine.inspect("app")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    with socket.create_connection((address, 80)):
        engine.request("POST", REPLACE, {"Config": CONFIG | {"Cmd": serves, "Labels": labels}})
    await_return(engine, "side")


def test_prune_skips_a_sidecar_that_waits_for_its_namespace_owner(engine, holding):
    engine.call("POST", "/networks/create", {"Name": "own"})
    run(engine, "app")
    run(engine, "side", HostConfig={"PidMode": "container:app", "NetworkMode": "own"})
    body = json.dumps({"Config": CONFIG | {"Labels": STOP_FIRST}})
    with holding[1].hold(StoppingPoint.STOPPED) as hold, send(engine, REPLACE, body):
        eventually(hold.is_reached)
        assert not engine.call("POST", "/containers/prune")["ContainersDeleted"]
        assert not engine.call("POST", "/networks/prune")["NetworksDeleted"]
    await_return(engine, "side")


def test_sidecars_restart_if_the_daemon_is_killed_while_it_stops_them(engine):
    script = "trap 'echo term; trap exit TERM' TERM; echo ready; while :; do sleep 9 & wait; done"
    inside = {"PidMode": "container:app"}
    run(engine, "app")
    run(engine, "older", HostConfig=inside)
    run(engine, "slow", HostConfig=inside, Cmd=["sh", "-c", script], StopSignal="TERM")
    run(engine, "newer", HostConfig=inside)
    await_log(engine, "slow", b"ready")
    former = engine.read_state("app")["Pid"]
    with send(engine, REPLACE, json.dumps({"Config": CONFIG | {"Labels": STOP_FIRST}})):
        await_log(engine, "slow", b"term")
        engine.restart()
    engine.wait_for("app", lambda state: state["Pid"] not in {0, former})
    for name in ("older", "slow", "newer"):
        await_return(engine, name)


def test_up_stops_a_sidecar_before_it_recreates_the_namespace_owner(engine, tmp_path):
    app = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL", "network_mode": "none"}
    words = write_project(tmp_path, {"app": app, "side": app | {"pid": "service:app"}})
    engine.sampan(*words, "up", "-d")
    said = engine.sampan(*words, "up", "-d", "--force-recreate").stderr
    assert "p-side-1  Stopped" in said.partition("p-app-1  Recreated")[0]
    await_return(engine, "p-side-1", "p-app-1")


def test_a_failed_hook_of_the_namespace_owner_leaves_its_sidecar_running(engine, tmp_path):
    app = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL", "network_mode": "none"}
    owner = app | {"pre_stop": [{"command": "false"}]}
    words = write_project(tmp_path, {"app": owner, "side": app | {"pid": "service:app"}})
    engine.sampan(*words, "up", "-d")
    failed = engine.sampan(*words, "up", "-d", "--force-recreate", check=False)
    assert "hook exited" in failed.stderr
    assert engine.read_state("p-side-1")["Running"]


def test_the_readiness_of_a_namespace_owner_ignores_ports_of_a_stopped_sidecar(engine):
    inside = {"PidMode": "container:app", "NetworkMode": "container:app"}
    run(engine, "app")
    run(engine, "side", Cmd=["sh", "-c", "httpd; echo ready; exec sleep 600"], HostConfig=inside)
    await_log(engine, "side", b"ready")
    config = CONFIG | {"Labels": CONFIG["Labels"] | {"org.sampan.update.timeout": "1s"}}
    assert b"switched" in engine.request("POST", REPLACE, {"Config": config})[1]

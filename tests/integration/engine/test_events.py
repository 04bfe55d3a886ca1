"""Every kind of event of an engine without swarm and plugins, caused and looked at."""

import json
import socket
import time

import pytest

from integration.engine.scenes import list_events
from integration.registry.registry_parts import Server
from integration.scripted_registry import layer_tar

COMMON = {
    "container": "image name mine",
    "image": "name",
    "network": "name type",
    "volume": "driver",
}
# by type and actions: their attributes, besides the type's common ones
EXPECTED = {
    ("container", "create,start,attach,detach,oom,stop,restart,pause,unpause,update,destroy"): "",
    ("container", "archive-path,extract-to-dir,export,top,health_status: healthy"): "",
    ("container", "resize"): "height width",
    ("container", "kill"): "signal",
    ("container", "die"): "exitCode execDuration",
    ("container", "rename"): "oldName",
    ("container", "commit"): "comment imageID imageRef",
    ("container", "exec_create: cat,exec_start: cat,exec_detach"): "execID",
    ("container", "exec_die"): "execID exitCode",
    ("image", "create,pull,push"): "mine",
    ("image", "tag,untag,delete,import,load,save"): "",
    ("network", "create,destroy"): "",
    ("network", "connect,disconnect"): "container",
    ("volume", "create,destroy"): "",
    ("volume", "mount"): "container destination read/write propagation",
    ("volume", "unmount"): "container",
    ("daemon", "reload"): "name debug labels insecure-registries registry-mirrors",
}


@pytest.fixture
def registry(tmp_path):
    server = Server(tmp_path)
    yield server
    server.close()


def _detach(engine, path, body=None):
    """Open a stream in both directions, and leave it with ctrl-x, as the CLI does on a terminal."""
    data = json.dumps(body).encode()
    with socket.socket(socket.AF_UNIX) as client:
        client.settimeout(60)
        client.connect(str(engine.socket))
        client.sendall(
            f"POST {path} HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
            f"Content-Type: application/json\r\nContent-Length: {len(data)}\r\n\r\n".encode()
            + data
        )
        head = b""
        while b"\r\n\r\n" not in head:
            head += client.recv(4096)
        assert b" 101 " in head
        client.sendall(b"\x18")
        while client.recv(4096):
            pass


def _containers(engine):
    run = ("run", "-d", "--label", "mine=1")
    healthy = ("--health-cmd", "true", "--health-interval", "50ms")
    engine.docker(*run, *healthy, "-it", "--name", "cc", "-v", "vv:/v", "busybox", "sh")
    _detach(engine, "/containers/cc/attach?stream=1&stdin=1&stdout=1&detachKeys=ctrl-x")
    engine.call("POST", "/containers/cc/resize?h=20&w=30")
    options = {"AttachStdin": True, "AttachStdout": True, "Tty": True, "DetachKeys": "ctrl-x"}
    made = engine.call("POST", "/containers/cc/exec", {**options, "Cmd": ["cat"]})
    _detach(engine, f"/exec/{made['Id']}/start", {"Tty": True})
    engine.docker("exec", "cc", "true")
    for verb in ("pause", "unpause", "top", "export"):
        engine.docker(verb, "cc")
    engine.docker("cp", "cc:/etc/passwd", "-")
    engine.docker("cp", "-", "cc:/", stdin=layer_tar({"empty": b""}))
    engine.docker("update", "--cpu-shares", "512", "cc")
    engine.docker("commit", "-m", "why", "cc", "committed")
    engine.wait_for("cc", lambda state: state["Health"]["Status"] == "healthy")
    engine.docker("restart", "-t", "0", "cc")
    engine.docker("stop", "-t", "0", "cc")
    engine.docker("rename", "cc", "dd")
    engine.docker("rm", "dd")
    limits = ("-m", "8m", "--memory-swap", "8m")
    engine.docker(*run, "--name", "greedy", *limits, "busybox", "tail", "/dev/zero")
    engine.docker("wait", "greedy")
    engine.docker("rm", "greedy")
    engine.docker("container", "prune", "-f")


def _images(engine, registry):
    engine.docker("import", "-", "imported", stdin=layer_tar({"empty": b""}))
    archive = engine.home / "saved.tar"
    engine.docker("save", "-o", archive, "imported")
    engine.docker("rmi", "imported")
    engine.docker("load", "-i", archive)
    engine.docker("rmi", "imported")
    name = f"{registry.host}/committed"
    engine.docker("tag", "committed", name)
    engine.docker("push", name)
    engine.docker("rmi", name)
    engine.docker("pull", name)
    engine.docker("rmi", "-f", name, "committed")
    engine.docker("image", "prune", "-f")
    engine.docker("builder", "prune", "-f")


def _others(engine):
    engine.docker("network", "create", "nn")
    engine.docker("run", "--rm", "--label", "mine=1", "--network", "nn", "busybox", "true")
    engine.docker("network", "rm", "nn")
    engine.docker("network", "prune", "-f")
    engine.docker("volume", "rm", "vv")
    engine.docker("volume", "prune", "-f")
    engine.reload()


def test_every_event_type_is_emitted_with_its_attributes(engine, registry):
    since = time.time()
    _containers(engine)
    _images(engine, registry)
    _others(engine)
    by_action = {}
    for event in list_events(engine, since):
        assert event["scope"] == "local"
        assert event["timeNano"] // 10**9 == event["time"]
        by_action.setdefault((event["Type"], event["Action"]), []).append(event)
    for (kind, actions), more in EXPECTED.items():
        keys = {*COMMON.get(kind, "").split(), *more.split()}
        for event in (event for action in actions.split(",") for event in by_action[kind, action]):
            assert keys <= set(event["Actor"]["Attributes"]), event
    for kind in (*COMMON, "builder"):
        assert all(
            "reclaimed" in event["Actor"]["Attributes"] for event in by_action[kind, "prune"]
        )
        assert by_action[kind, "prune"][0]["Actor"]["ID"] == ""
    assert by_action["container", "kill"][0]["Actor"]["Attributes"]["signal"].isdecimal()
    assert by_action["container", "rename"][0]["Actor"]["Attributes"]["oldName"] == "/cc"
    assert by_action["container", "oom"][0]["Actor"]["Attributes"]["name"] == "greedy"
    assert by_action["image", "pull"][0]["Actor"]["ID"] == f"{registry.host}/committed:latest"

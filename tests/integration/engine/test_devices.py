"""Made-up CDI devices in containers and tasks, and the other additions of API 1.56 and 1.57."""

import json

import pytest

from integration.engine.scenes import list_events
from integration.harness import BUSYBOX, eventually, running_engine
from sampan.swarm.node.identity import PEER_PORT_OFFSET
from support.ports import find_free_port

GPUS = """
cdiVersion: 0.7.0
kind: nvidia.com/gpu
containerEdits:
  env: [DRIVER=made-up]
  mounts: [{hostPath: FOLDER/library, containerPath: /usr/lib/gpu.so, options: [ro, bind]}]
  hooks: [{hookName: createContainer, path: /bin/sh, args: [sh, -c, cat > FOLDER/state]}]
devices:
  - name: 0
    containerEdits: {deviceNodes: [{path: /dev/gpu0, hostPath: /dev/zero}], additionalGids: [44]}
  - name: "1"
    containerEdits: {deviceNodes: [{path: /dev/gpu1, hostPath: /dev/full}]}
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    directory = tmp_path_factory.mktemp("cdi")
    (directory / "library").write_text("code\n")
    (directory / "gpus.yaml").write_text(GPUS.replace("FOLDER", str(directory)))
    (directory / "broken.json").write_text("{")
    return directory


@pytest.fixture(scope="module")
def engine(folder):
    offers = [
        f"--node-generic-resource={resource}" for resource in ("gpu=nvidia.com/gpu=1", "ssd=2")
    ]
    with running_engine("--cdi-spec-dir", str(folder), *offers) as running:
        yield running


@pytest.mark.parametrize("client", ["docker", "sampan"])
def test_a_container_gets_the_device_nodes_mounts_env_groups_and_hooks(engine, folder, client):
    ask = getattr(engine, client)
    script = "echo /dev/gpu* $DRIVER $(id -G) $(cat /usr/lib/gpu.so) $(head -c3 /dev/gpu0 | wc -c)"
    done = ask("run", "--name", client, "--gpus", "all", "-u", "7", BUSYBOX, "sh", "-c", script)
    assert done.stdout == "/dev/gpu0 /dev/gpu1 made-up 0 44 code 3\n"
    assert json.loads((folder / "state").read_text())["id"] in ask("inspect", client).stdout
    run = ("run", "--rm", "--device")
    assert ask(*run, "nvidia.com/gpu=1", BUSYBOX, "sh", "-c", "ls /dev/g*").stdout == "/dev/gpu1\n"
    refused = ask(*run, "made.up/tpu=none", BUSYBOX, check=False)
    assert "unresolvable CDI devices made.up/tpu=none" in refused.stderr
    info = ask("info")
    assert f"  {folder}\n Discovered Devices:\n  cdi: nvidia.com/gpu=0\n" in info.stdout
    assert "broken.json" in info.stderr


def test_a_task_gets_the_device_that_it_reserved(engine):
    where = (
        "--advertise-addr",
        "127.0.0.1",
        "--listen-addr",
        f"127.0.0.1:{find_free_port(PEER_PORT_OFFSET)}",
    )
    engine.docker("swarm", "init", *where, "--data-path-port", "47893")
    try:
        engine.docker(
            *("service", "create", "--name", "job", "--mode", "replicated-job"),
            *("--generic-resource", "gpu=1", "--generic-resource", "ssd=2", "--no-resolve-image"),
            *(BUSYBOX, "sh", "-c", "echo /dev/gpu* $DOCKER_RESOURCE_GPU $DOCKER_RESOURCE_SSD"),
        )
        said = engine.docker("service", "logs", "--raw", "job").stdout
        assert said == "/dev/gpu1 nvidia.com/gpu=1 2\n"
    finally:
        engine.docker("swarm", "leave", "--force")


def test_the_umask_applies_to_execs_and_annotations_can_be_filtered_on(engine):
    flags = ("--name", "masked", "--umask", "027", "--annotation", "a=b")
    engine.sampan("run", "-d", *flags, BUSYBOX, "sleep", "600")
    for user in ((), ("-u", "7")):
        script = "umask; grep Umask /proc/1/status"
        said = engine.sampan("exec", *user, "masked", "sh", "-c", script).stdout
        assert said.split() == ["0027", "Umask:", "0027"]
    for wanted, names in (("a", "masked\n"), ("a=b", "masked\n"), ("a=c", "")):
        listed = engine.docker("ps", "-a", "-f", f"annotation={wanted}", "--format", "{{.Names}}")
        assert listed.stdout == names


def test_the_die_event_reports_whether_a_restart_follows(engine):
    engine.sampan("run", "-d", "--name", "asked", BUSYBOX, "sleep", "600")
    engine.sampan("restart", "-t", "0", "asked")
    engine.sampan("kill", "asked")
    engine.sampan("run", "-d", "--name", "policy", "--restart", "on-failure:1", BUSYBOX, "false")
    eventually(lambda: len(list_events(engine, event="die", container="policy")) == 2)
    for name in ("asked", "policy"):
        events = list_events(engine, event="die", container=name)
        assert [event["Actor"]["Attributes"].get("restarting") for event in events] == [
            "true",
            None,
        ]

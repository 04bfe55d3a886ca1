"""An image that is rebuilt on the manager, and never pushed, reaches the workers."""

import json

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import until

pytestmark = pytest.mark.timeout(300)

IMAGE = "127.0.0.1:1/site"  # no registry answers there
SERVICE = "shop_web"


class Stack:
    """A stack whose one service runs on the workers and has its version in $VERSION."""

    def __init__(self, swarm, directory):
        self.swarm = swarm
        self.manager = swarm.nodes[0]
        self.file = directory / "stack.yaml"
        deploy = {
            "placement": {"constraints": ["node.role==worker"], "max_replicas_per_node": 1},
            "update_config": {"monitor": "100ms", "parallelism": 0},
        }
        web = {"image": IMAGE, "command": "sleep 600", "stop_signal": "KILL", "deploy": deploy}
        self.file.write_text(json.dumps({"version": "3.9", "services": {"web": web}}))

    def build(self, version):
        self.manager.docker("create", "--name", "origin", BUSYBOX, "true")
        self.manager.docker("commit", "-c", f"ENV VERSION={version}", "origin", IMAGE)
        self.manager.docker("rm", "origin")

    def deploy(self, client, *flags):
        return client("stack", "deploy", "-c", str(self.file), *flags, "shop")

    def read_template(self):
        return self.swarm.get(self.manager, f"/services/{SERVICE}")["Spec"]["TaskTemplate"]

    def list_versions(self):
        versions = []
        for node in self.swarm.nodes:
            for container in self.swarm.containers(node, SERVICE):
                config = self.swarm.get(node, f"/containers/{container}/json")["Config"]
                assert config["Image"].startswith(IMAGE)
                versions += [entry for entry in config["Env"] if entry.startswith("VERSION=")]
        return versions

    def is_updating(self):
        status = self.swarm.get(self.manager, f"/services/{SERVICE}").get("UpdateStatus") or {}
        return status.get("State") in {"updating", "rollback_started"}

    def await_version(self, version, replicas=1):
        until(lambda: self.list_versions() == [f"VERSION={version}"] * replicas)
        # Completing an update writes the service, which makes a concurrent update out of sequence.
        until(lambda: not self.is_updating())


@pytest.fixture
def stack(swarm, tmp_path):
    stack = Stack(swarm, tmp_path)
    stack.build(1)
    yield stack
    stack.manager.docker("stack", "rm", "shop")
    until(lambda: not any(swarm.containers(node, SERVICE, ended=True) for node in swarm.nodes))
    until(lambda: "shop_default" not in stack.manager.docker("network", "ls").stdout)


@pytest.mark.parametrize("program", ["docker", "sampan"])
def test_deploy_image_and_force_roll_out_a_rebuilt_image(stack, program):
    client = getattr(stack.manager, program)
    stack.deploy(client)
    stack.await_version(1)
    template = stack.read_template()
    stack.deploy(client)
    assert stack.read_template() == template
    assert "nothing changed" in stack.deploy(stack.manager.sampan, "--dry-run").stdout

    stack.build(2)
    with pytest.raises(RuntimeError, match="tasks are replaced"):  # changes give status 2
        stack.deploy(stack.manager.sampan, "--dry-run")
    stack.deploy(client)
    stack.await_version(2)
    stack.build(3)
    client("service", "update", "-d", "--image", IMAGE, SERVICE)
    stack.await_version(3)
    stack.build(4)
    client("service", "update", "-d", "--force", SERVICE)
    stack.await_version(4)
    stack.build(5)
    stack.deploy(client, "--resolve-image=never")
    stack.await_version(5)
    client("service", "rollback", "-d", SERVICE)
    stack.await_version(4)


@pytest.mark.parametrize("program", ["docker", "sampan"])
def test_scaling_and_other_updates_keep_the_deployed_image(stack, program):
    client = getattr(stack.manager, program)
    stack.deploy(client)
    stack.await_version(1)
    template = stack.read_template()
    stack.build(2)
    stack.manager.docker("image", "prune", "-f")
    client("service", "update", "-d", "--label-add", "a=b", SERVICE)
    for _ in range(2):
        client("service", "scale", "-d", f"{SERVICE}=2")
    assert stack.read_template() == template
    stack.await_version(1, replicas=2)
    output = client("service", "update", "-d", "--env-add", "A=1", SERVICE)
    assert "keeps the deployed image" in output.stdout + output.stderr
    assert stack.read_template()["ContainerSpec"]["ImageID"] == template["ContainerSpec"]["ImageID"]


def test_nodes_use_the_tag_when_the_deployed_image_is_gone(stack):
    stack.deploy(stack.manager.docker)
    stack.await_version(1)
    image_id = stack.read_template()["ContainerSpec"]["ImageID"]
    stack.manager.docker("service", "scale", "-d", f"{SERVICE}=0")
    for node in stack.swarm.nodes:
        until(lambda node=node: not stack.swarm.containers(node, SERVICE, ended=True))
        node.docker("rmi", "-f", IMAGE, image_id, check=False)
    stack.build(2)
    stack.manager.docker("service", "scale", "-d", f"{SERVICE}=1")
    stack.await_version(2)

"""A service's image is fetched once, and goes from node to node."""

import subprocess
from functools import partial

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import until
from integration.swarm.lab import SAMPAN

pytestmark = pytest.mark.timeout(150)


@pytest.fixture
def registry(swarm, tmp_path):
    """On the manager's address; the process, to end it."""
    manager = swarm.nodes[0]
    address = f"{manager.address}:5000"
    process = subprocess.Popen(
        [
            *("nsenter", f"--net={manager.netns}", "--", SAMPAN, "hub", "--root", tmp_path),
            *("--listen", address, "--without-accounts", "--log-level", "error"),
        ],
        stderr=subprocess.DEVNULL,
    )
    try:
        yield address, process
    finally:
        process.terminate()
        process.wait(60)


def publish(node, image):
    """Something of its own, and nothing of it left on the node."""
    node.docker("run", "--name", "made", BUSYBOX, "sh", "-c", "echo shared > /note")
    node.docker("commit", "made", image)
    node.docker("rm", "made")
    until(lambda: node.docker("push", image))
    node.docker("rmi", image)


def test_nodes_get_an_image_from_each_other_when_the_registry_is_gone(swarm, registry):
    (address, process) = registry
    manager = swarm.nodes[0]
    image = f"{address}/lab/app:1"
    publish(manager, image)
    words = ("--constraint", "node.role==worker", "--replicas-max-per-node=1")
    program = ("sh", "-c", "cat /note; sleep 1000")
    swarm.create(manager, "shared", *words, image, *program)
    try:
        until(lambda: swarm.as_wanted(manager, "shared", 1))
        process.terminate()
        process.wait(60)
        manager.docker("service", "scale", "-d", "shared=2")
        until(lambda: swarm.as_wanted(manager, "shared", 2))
        for node in swarm.nodes[1:]:
            (container,) = swarm.containers(node, "shared")
            read_logs = partial(node.docker, "logs", container)
            until(lambda read_logs=read_logs: read_logs().stdout == "shared\n")
    finally:
        manager.docker("service", "rm", "shared")

"""A swarm keeps working while its nodes are upgraded one at a time."""

import pytest

from integration.harness import BUSYBOX, SAMPAN, busybox_rootfs, eventually
from integration.swarm.lab import Lab
from released.versions import RELEASES, find_program

PORT = 8080
SERVE = 'echo "$PAGE $(cat /run/secrets/key)" | tee /tmp/index.html; exec httpd -f -h /tmp'
TIMEOUT_S = 120


def create_service(manager):
    """Run one web server on each node, behind the routing mesh."""
    manager.docker("secret", "create", "key", "-", stdin="s3cret")
    manager.docker(
        *("service", "create", "-d", "--name", "web", "--mode", "global", "--no-resolve-image"),
        *("--secret", "key", "--stop-signal", "KILL", "-p", f"{PORT}:80"),
        *("-e", "PAGE=first-{{.Node.Hostname}}", BUSYBOX, "sh", "-c", SERVE),
    )


def fetch_pages(node):
    """Return the distinct pages that the routing mesh serves on a node; none after an error."""
    try:
        responses = [node.fetch(PORT, node.address) for _ in range(12)]
    except OSError:
        return set()
    return {response.decode().rpartition("\r\n\r\n")[2].strip() for response in responses}


def wait_for_version(lab, manager, version):
    """Wait until every node reaches all tasks of a version, and the manager reads their logs."""
    pages = {f"{version}-{node.name} s3cret" for node in lab.nodes}
    for node in lab.nodes:
        eventually(lambda node=node: fetch_pages(node) == pages, TIMEOUT_S)
    read_logs = ("service", "logs", "--raw", "web")
    eventually(lambda: pages <= set(manager.docker(*read_logs, check=False).stdout.splitlines()))


def wait_for_manager(node):
    eventually(lambda: node.docker("node", "ls", check=False).stdout.count("Ready") == 3, TIMEOUT_S)


@pytest.mark.timeout(600)
def test_nodes_of_the_last_release_and_of_this_version_form_one_swarm():
    lab = Lab(3)
    manager, old_node, new_node = lab.nodes
    manager.program = old_node.program = find_program(RELEASES[-1])
    with lab:
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form()
        create_service(manager)
        wait_for_version(lab, manager, "first")

        containers = [node.docker("ps", "-q").stdout for node in lab.nodes]
        manager.program = SAMPAN
        manager.restart()
        wait_for_manager(manager)
        wait_for_version(lab, manager, "first")
        assert [node.docker("ps", "-q").stdout for node in lab.nodes] == containers

        for node in (old_node, new_node):
            manager.docker("node", "promote", node.name)
            wait_for_manager(node)
        old_node.docker(
            "service", "update", "-d", "--env-add", "PAGE=next-{{.Node.Hostname}}", "web"
        )
        wait_for_version(lab, old_node, "next")
        wait_for_version(lab, new_node, "next")

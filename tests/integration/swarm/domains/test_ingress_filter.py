"""No task reaches a domain's task except through an entry node."""

import socket
from contextlib import suppress
from pathlib import Path

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import QUICK, until
from sampan.linux.namespaces import enter_netns_at
from sampan.network.bridge.device import derive_mac

pytestmark = pytest.mark.timeout(300)

SERVICES = {
    "private": ("node1", "--label=org.sampan.domain=private.test"),
    "near": ("node1", "--publish=8181:80"),
    "far": ("node2", "--publish=8182:80"),
}


class RunningTask:
    def __init__(self, cluster, name):
        cluster.swarm.until_running(cluster.nodes[0], name)
        node = next(node for node in cluster.nodes if node.name == SERVICES[name][0])
        (container,) = cluster.swarm.containers(node, name)
        pid = cluster.swarm.get(node, f"/containers/{container}/json")["State"]["Pid"]
        self.netns = Path(f"/proc/{pid}/ns/net")
        self.run = lambda *command: node.run("nsenter", f"--net={self.netns}", *command).stdout
        rows = self.run("ip", "-4", "-brief", "address").splitlines()[1:]
        self.address, self.gateway_address = (row.split()[2].partition("/")[0] for row in rows)

    def can_connect(self, address):
        with enter_netns_at(self.netns), suppress(OSError):
            socket.create_connection((address, 80), timeout=0.5).close()
            return True
        return False


@pytest.fixture(scope="module")
def tasks(cluster):
    manager = cluster.managers[0]
    for name, (node, option) in SERVICES.items():
        options = (*QUICK, f"--name={name}", f"--constraint=node.hostname=={node}", option)
        manager.sampan("service", "create", "-d", *options, BUSYBOX, "httpd", "-f")
    for node in cluster.managers:
        until(lambda node=node: cluster.fetch(node, "private.test")[0] == 404, 150)
    yield {name: RunningTask(cluster, name) for name in SERVICES}
    manager.sampan("service", "rm", *SERVICES)


@pytest.fixture
def node_address(cluster):
    network = cluster.swarm.get(cluster.nodes[0], "/networks/ingress")
    return network["Containers"]["ingress-sbox"]["IPv4Address"].partition("/")[0]


def test_only_a_task_with_a_domain_refuses_other_tasks(tasks):
    until(lambda: tasks["near"].can_connect(tasks["far"].address))
    assert not tasks["near"].can_connect(tasks["private"].address)
    assert not tasks["far"].can_connect(tasks["private"].address)
    assert not tasks["near"].can_connect(tasks["private"].gateway_address)


def test_a_node_is_no_router_for_tasks(tasks, node_address):
    tasks["far"].run("ip", "route", "add", tasks["private"].address, "via", node_address)
    assert not tasks["far"].can_connect(tasks["private"].address)


def test_a_task_sends_only_with_its_own_mac_address(tasks, node_address):
    def make_frame(source):
        addresses = derive_mac(tasks["private"].address) + derive_mac(source)
        return bytes.fromhex(addresses.replace(":", "") + "0800") + bytes(46)

    near = tasks["near"]
    with enter_netns_at(near.netns), socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as raw:
        raw.bind(("eth0", 0))
        raw.send(make_frame(near.address))
        with pytest.raises(OSError, match="No buffer space"):  # how the kernel reports a drop
            raw.send(make_frame(node_address))

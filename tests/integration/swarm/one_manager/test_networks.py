"""The networks of a real swarm of three daemons: mesh, names, attachable, partition, restart."""

import json
import os
import signal
from collections import Counter

import pytest

from integration.harness import BUSYBOX
from integration.swarm.faults import RESPONSE_TIMEOUT_S, SLEEP, page, until
from sampan.linux.net.netlink import Netlink


@pytest.fixture(scope="module")
def web(swarm):
    """Two tasks, none on the third node; published on 8080. One test removes it."""
    manager = swarm.nodes[0]
    swarm.serve(manager, "web", 2, "-p", "8080:80", "--constraint", "node.hostname!=node3")
    swarm.until_running(manager, "web", 2)
    swarm.until_right_mesh(manager, swarm.nodes)
    yield manager
    manager.docker("service", "rm", "web", check=False)


def answers(node, count=4):
    """Who answers on the node's published port, and how often."""
    return Counter(page(node, RESPONSE_TIMEOUT_S) for _ in range(count))


def backends(node):
    """Those of the service, as the node was told and keeps them."""
    told = json.loads((node.data_root / "swarm" / "networks.json").read_bytes())
    networks = [network for network in told.get("networks", ()) if network["name"] == "app"]
    services = [service for network in networks for service in network.get("services", ())]
    return next(
        (set(service["backends"]) for service in services if service["name"] == "web"), set()
    )


def lines(output):
    return {line.split()[-1] for line in output.splitlines() if line.startswith("Address: ")}


def test_every_node_balances_in_strict_round_robin(swarm, web):
    for node in swarm.nodes:
        assert sorted(answers(node, 6).values()) == [3, 3]
        assert b" 200 " in swarm.nodes[2].fetch(8080, node.address, RESPONSE_TIMEOUT_S)


def test_inspect_shows_nodes_and_services_of_a_network(swarm, web):
    (app,) = json.loads(web.docker("network", "inspect", "--verbose", "app").stdout)
    there = {node.address for node in swarm.nodes[:2]}
    assert {peer["IP"] for peer in app["Peers"]} == there
    service = app["Services"]["web"]
    assert {task["EndpointIP"] for task in service["Tasks"]} == backends(swarm.nodes[0])
    assert {task["Info"]["Host IP"] for task in service["Tasks"]} == there
    assert sum(bool(task["EndpointID"]) for task in service["Tasks"]) == 1, "the one on this node"
    (mesh,) = json.loads(web.docker("network", "inspect", "-v", "ingress").stdout)
    assert mesh["Services"]["web"]["Ports"] == ["Target: 80, Publish: 8080"]
    assert {peer["IP"] for peer in mesh["Peers"]} == {node.address for node in swarm.nodes}


def test_a_standalone_container_and_a_service_resolve_each_other(swarm, web):
    other = swarm.nodes[2]
    other.docker("run", "-d", "--init", "--name", "shell", "--network", "app", *SLEEP)
    try:
        until(lambda: len(backends(other)) == 2)
        output = other.docker("exec", "shell", "nslookup", "tasks.web").stdout
        assert lines(output) == backends(other)
        (vip,) = lines(other.docker("exec", "shell", "nslookup", "web").stdout)
        assert vip not in backends(other)
        (task,) = web.docker("ps", "-q").stdout.split()

        def known():
            asked = web.docker("exec", task, "nslookup", "shell", check=False)
            return asked.stdout and lines(asked.stdout)

        until(known)
        assert web.docker("exec", task, "ping", "-c1", "-W2", *known()).returncode == 0
        ping = other.docker("exec", "shell", "ping", "-c1", "-W2", "-s", "1422", vip)
        assert "1 packets received" in ping.stdout
    finally:
        other.docker("rm", "-f", "shell")
    until(lambda: not known())


def test_a_network_that_is_not_attachable_refuses_containers(swarm):
    swarm.nodes[0].docker("network", "create", "-d", "overlay", "closed")
    run = swarm.nodes[1].docker("run", "--rm", "--network", "closed", BUSYBOX, "true", check=False)
    assert run.returncode != 0
    assert "network closed not manually attachable" in run.stderr
    swarm.nodes[0].docker("network", "rm", "closed")


def test_every_node_converges_after_a_partition_heals(swarm, web):
    cut = swarm.nodes[2]
    before = backends(swarm.nodes[0])
    cut.cut()
    try:
        web.docker("service", "update", "-d", "--force", "web")  # all tasks are replaced
        until(lambda: len(backends(swarm.nodes[0])) == 2 and not backends(swarm.nodes[0]) & before)
    finally:
        cut.heal()
    until(lambda: len(answers(cut, 8)) == 2)
    assert answers(cut).keys() == answers(swarm.nodes[0]).keys()


def test_a_daemon_that_restarts_interrupts_nothing(swarm, web):
    idle = swarm.nodes[2]
    idle.kill()
    assert sorted(answers(idle, 4).values()) == [2, 2]  # without a daemon
    idle.start()
    assert sorted(answers(idle, 4).values()) == [2, 2]


def test_a_daemon_that_stops_without_containers_keeps_its_published_ports(swarm, web):
    idle = swarm.nodes[2]
    idle.stop()
    assert b" 200 " in web.fetch(8080, idle.address, RESPONSE_TIMEOUT_S)
    assert sorted(answers(idle, 4).values()) == [2, 2]
    idle.start()  # with what it was told last, whether a manager answers or not
    assert sorted(answers(idle, 4).values()) == [2, 2]


def test_a_port_preserves_client_addresses_on_every_node(swarm, web):
    web.docker("service", "update", "-d", "--label-add", "org.sampan.keep-source=80", "web")
    client = swarm.nodes[2]

    def seen():
        for node in swarm.nodes:
            client.fetch(8080, host=node.address)
        said = web.docker("service", "logs", "web").stderr.splitlines()
        return sum(f":{client.address}]" in line and "url:" in line for line in said)

    until(lambda: seen() >= 6)


def test_unused_network_resources_are_removed(swarm, web):
    web.docker("service", "rm", "web")

    def count_tunnels():
        with Netlink() as netlink:
            return sum(link.kind == "vxlan" for link in netlink.list_links())

    def is_refused(node):
        try:
            node.fetch(8080)
        except ConnectionRefusedError:
            return True
        return False

    for node in swarm.nodes:
        until(lambda node=node: node.call(count_tunnels) == 1)  # ingress
        until(lambda node=node: is_refused(node))
    idle = swarm.nodes[2]
    idle.stop()  # with neither containers nor published ports
    assert list((idle.home / "exec" / "netns").iterdir()) == []
    idle.start()


def test_a_standalone_container_started_before_its_manager_gets_a_unique_address(swarm):
    node = swarm.nodes[0]
    node.docker("service", "create", "-d", "--name", "other", "--network", "app", BUSYBOX, "true")
    until(lambda: swarm.virtual(node, "other"))
    run = ("run", "-d", "--name", "proxy", "--restart", "always", "--network", "app", "--init")
    node.docker(*run, *SLEEP)
    try:
        pid = swarm.get(node, "/containers/proxy/json")["State"]["Pid"]
        node.stop()
        os.kill(pid, signal.SIGKILL)
        node.start()
        until(lambda: swarm.get(node, "/containers/proxy/json")["State"]["Running"])
        networks = swarm.get(node, "/containers/proxy/json")["NetworkSettings"]["Networks"]
        address = networks["app"]["IPAddress"]
        assert address not in swarm.virtual(node, "other")
        asked = ("run", "--rm", "--network", "app", BUSYBOX, "nslookup", "proxy")
        assert f"Address: {address}" in swarm.nodes[1].docker(*asked).stdout
    finally:
        node.docker("rm", "-f", "proxy")
        node.docker("service", "rm", "other")


def test_a_local_network_cant_take_the_name_of_an_overlay(swarm):
    manager = swarm.nodes[0]
    manager.docker("network", "create", "gate")
    manager.docker("network", "rm", "gate")
    manager.docker("network", "create", "-d", "overlay", "gate")
    for words in (("network", "create", "gate"), ("trash", "restore", "gate")):
        with pytest.raises(RuntimeError, match=r"name gate already exists|another network"):
            manager.sampan(*words)
    assert manager.docker("network", "ls", "--format={{.Name}}").stdout.split().count("gate") == 1
    manager.docker("network", "rm", "gate")

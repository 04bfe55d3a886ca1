"""Three managers of which one or two are killed or cut off: what goes on, and what comes back."""

import os
import signal

import pytest

from integration.swarm.faults import PORT, RESPONSE_TIMEOUT_S, Requests, page, until, write
from integration.swarm.lab import on_each

pytestmark = pytest.mark.timeout(180)

REPLICAS = 4  # one on each node


@pytest.fixture(scope="module", autouse=True)
def web(swarm):
    swarm.serve(swarm.nodes[0], "web", REPLICAS, "-p", f"{PORT}:80", "--restart-delay", "1s")
    swarm.probe(swarm.nodes[0])
    everything_is_right(swarm)


def everything_is_right(swarm, names=("web",)):
    """In the end, whoever is asked; a worker is judged by what the first manager says."""
    first = swarm.managers[0]
    for at in swarm.managers:
        until(lambda at=at: set(swarm.statuses(at).values()) == {"ready"})
    until(lambda: swarm.as_wanted(first, "web", REPLICAS))

    def look_from(node):
        at = node if node in swarm.managers else first
        for name in names:
            until(lambda name=name: swarm.right_names(at, node, name))
        until(lambda: swarm.right_mesh(at, node, "web"))

    on_each(look_from, swarm.nodes)


def others(swarm, lost):
    return [node for node in swarm.managers if node is not lost]


def test_a_killed_leader_is_replaced_and_rejoins(swarm):
    lost = until(lambda: swarm.leader(swarm.managers))
    left = others(swarm, lost)
    before = swarm.containers(lost, "web")
    with Requests(left[0]) as requests:
        lost.kill()
        assert write(left[1]) == 201
        until(lambda: swarm.leader(left) in left)
        lost.start()
        until(lambda: set(swarm.statuses(lost).values()) == {"ready"})
    assert requests.made
    assert requests.lost == []
    assert write(lost) == 201
    assert swarm.containers(lost, "web") == before  # went on, and were taken up again
    everything_is_right(swarm)


def test_the_nodes_of_a_manager_whose_etcd_is_paused_get_new_tasks(swarm):
    swarm.set_heartbeat("1s")
    at = until(lambda: swarm.leader(swarm.managers))
    store = others(swarm, at)[-1].find_store()  # not the restarted one, which serves no node yet
    assert store
    os.kill(store, signal.SIGSTOP)
    try:
        swarm.serve(at, "spread", REPLICAS, "--replicas-max-per-node=1")
        swarm.until_running(at, "spread", REPLICAS)
    finally:
        os.kill(store, signal.SIGCONT)
    at.docker("service", "rm", "spread")


@pytest.mark.parametrize("leads", [True, False], ids=["the leader", "another"])
def test_with_one_of_three_managers_down_everything_works_without_stale_state(swarm, leads):
    leader = until(lambda: swarm.leader(swarm.managers))
    lost = leader if leads else others(swarm, leader)[0]
    near, at = others(swarm, lost)
    swarm.serve(at, "turn", 2)
    swarm.until_running(at, "turn", 2)
    swarm.wait_for_heartbeats()
    lost.cut()
    try:
        assert write(at) == 201
        at.docker("service", "rm", "turn")
        until(lambda: page(near))  # for now, the lost node's task still gets its turns
        down = until(lambda: [n for n, state in swarm.statuses(at).items() if state == "down"])
        assert down == [lost.name], "the nodes that it served have gone to other managers"
        swarm.until_running(at, "web", REPLICAS)
        until(lambda: swarm.right_mesh(at, near, "web"))
        with Requests(near) as requests:
            swarm.serve(at, "turn", 2)  # the name, at another address
            swarm.until_running(at, "turn", 2)
            at.docker("service", "scale", "-d", "turn=4")
            swarm.until_running(at, "turn", 4)
            until(lambda: swarm.right_names(at, near, "turn"))
        assert requests.lost == []
        before = swarm.pages(at, "web")
        at.docker("service", "update", "-d", "--force", "--update-parallelism", "0", "web")
        until(lambda: len(swarm.pages(at, "web") - before) == REPLICAS)
    finally:
        lost.heal()
    everything_is_right(swarm, names=("web", "turn"))
    at.docker("service", "rm", "turn")


def test_with_two_of_three_managers_down_tasks_run_and_force_new_cluster_recovers(swarm):
    """The last: two managers are workers afterwards, and have to join anew."""
    left, *lost = swarm.managers
    before = [swarm.containers(node, "web") for node in swarm.nodes]
    for node in lost:
        node.kill()
    refused = left.docker("service", "scale", "-d", "web=9", check=False)
    assert "The swarm does not have a leader" in refused.stderr
    assert swarm.containers(left, "web") == before[0]
    assert page(left, RESPONSE_TIMEOUT_S).startswith("web ")  # tasks run without a leader
    left.docker("swarm", "init", "--force-new-cluster", "--advertise-addr", left.address)
    until(lambda: write(left) == 201)
    until(lambda: swarm.leader([left]) is left)
    swarm.until_running(left, "web", REPLICAS)
    for node in lost:
        node.start()
        node.docker("swarm", "leave", "--force")
        node.join(left, "manager")
    until(lambda: swarm.ready(left) == 4)  # beside what they were before, which is down
    until(lambda: swarm.as_wanted(left, "web", REPLICAS))
    assert [write(node) for node in swarm.managers] == [201] * 3
    swarm.until_right_mesh(left, swarm.nodes)

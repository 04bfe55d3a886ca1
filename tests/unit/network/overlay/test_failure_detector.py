"""Nodes that notice each other's silence: simulated nodes, no kernel."""

import asyncio

import pytest

from sampan.network.overlay.failure_detector import (
    INITIAL_GRACE_PROBES,
    MAX_MISSED_PROBES,
    FailureDetector,
    exclude_nodes,
    list_other_nodes,
)
from sampan.network.overlay.model import (
    MeshPort,
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
    Topology,
)
from sampan.network.overlay.probes import NodeProber, make_echo_request
from simulation.virtual import run


def topology():
    """Return three nodes, this one first, with a task of `web` on each."""
    ends = dict(enumerate(("192.0.2.1", "192.0.2.2", "192.0.2.3"), 2))
    own = [OverlayPeer(f"10.0.0.{number}", end, node=True) for number, end in ends.items()]
    ingress = [OverlayPeer(f"10.0.0.1{number}", end) for number, end in ends.items()]
    tasks = [OverlayPeer(f"10.0.1.{number}", end) for number, end in ends.items()]
    backends = tuple(peer.address for peer in tasks)
    app = OverlayState(
        id="app",
        name="app",
        vni=4097,
        peers=tuple(tasks),
        services=(OverlayService("web", vip="10.0.1.9", backends=backends),),
        tasks=tuple(OverlayName((f"web.{address[-1]}",), address) for address in backends),
    )
    mesh = OverlayState(id="ing", name="ingress", vni=4096, ingress=True, peers=(*ingress, *own))
    port = MeshPort("tcp", 8080, 80, tuple(peer.address for peer in ingress))
    return Topology(vtep=ends[2], networks=(app, mesh), mesh=(port,))


def test_an_unresponsive_node_gets_no_traffic_but_can_still_be_probed():
    whole = topology()
    led = exclude_nodes(whole, {"192.0.2.3"})
    assert led.networks[0].services[0].backends == ("10.0.1.2", "10.0.1.3")
    assert [task.address for task in led.networks[0].tasks] == ["10.0.1.2", "10.0.1.3"]
    assert led.mesh[0].backends == ("10.0.0.12", "10.0.0.13")
    assert led.networks[0].peers == whole.networks[0].peers
    assert [peer.address for peer in list_other_nodes(led)] == ["10.0.0.3", "10.0.0.4"]
    assert exclude_nodes(whole, frozenset()) is whole


@pytest.mark.parametrize(
    ("rounds", "is_silent"),
    [
        (("+" + "-" * (MAX_MISSED_PROBES - 1)) * 2, False),
        ("+" + "-" * MAX_MISSED_PROBES, True),
        ("+" + "-" * MAX_MISSED_PROBES + "+", False),
        # never heard: it may just have joined, or was lost before this daemon started
        ("-" * (MAX_MISSED_PROBES + INITIAL_GRACE_PROBES - 1), False),
        ("-" * (MAX_MISSED_PROBES + INITIAL_GRACE_PROBES), True),
    ],
)
def test_a_node_is_unresponsive_after_many_consecutive_lost_replies(rounds, is_silent):
    silence = FailureDetector()
    for answer in rounds:
        silence.record_round(["b"], {"b"} if answer == "+" else set())
    assert silence.unreachable == ({"b"} if is_silent else set())
    silence.retain([])  # it has left the swarm
    assert not silence.unreachable


def test_a_large_swarm_is_probed_round_robin():
    nodes = {f"end{number}": f"10.0.{number // 250}.{number % 250}" for number in range(150)}
    watch = NodeProber(nodes=lambda: nodes, run_in_sandbox=None, on_change=None)
    turns = [watch._choose_next(nodes) for _ in range(3)]
    assert max(map(len, turns)) < len(nodes)
    assert {**turns[0], **turns[1], **turns[2]} == nodes


def test_a_probe_has_a_valid_checksum():
    message = make_echo_request(bytes(range(16)))
    words = [int.from_bytes(message[at : at + 2], "big") for at in range(0, len(message), 2)]
    assert sum(words) % 0xFFFF == 0  # the sum in ones' complement has all bits set


def test_a_node_that_can_no_longer_be_probed_is_not_marked_unresponsive():
    """A manager of an older version doesn't say whom to ask; or this node may not ask at all."""
    heard = []
    nodes = {"b": "192.0.2.2"}

    async def refused(_act):
        raise PermissionError(1, "no raw sockets here")

    async def tell(silent):
        heard.append(silent)

    async def scenario(watch):
        for _ in range(MAX_MISSED_PROBES + INITIAL_GRACE_PROBES):
            watch._detector.record_round(nodes, set())
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3):
                await watch.run()

    for known in ({}, nodes):
        run(
            scenario(
                NodeProber(nodes=lambda known=known: known, run_in_sandbox=refused, on_change=tell)
            )
        )
        assert heard == [{"b"}, set()]
        heard.clear()

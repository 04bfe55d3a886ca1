"""Nodes that notice each other's silence: simulated nodes, no kernel."""

import asyncio

import pytest

from sampan.network.overlay.model import (
    MeshPort,
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
    Topology,
)
from sampan.network.overlay.probes import NodeWatch, make_echo_request
from sampan.network.overlay.silence import MISSED, MORE, Silence, exclude_nodes, list_other_nodes
from simulation.virtual import run


def topology():
    """Node a (this one), b and c; a task of `web` on each."""
    ends = {"a": "192.0.2.1", "b": "192.0.2.2", "c": "192.0.2.3"}
    own = [
        OverlayPeer(f"10.0.0.{number}", end, node=True)
        for number, end in enumerate(ends.values(), 2)
    ]
    ingress = [OverlayPeer(f"10.0.0.1{number}", end) for number, end in enumerate(ends.values(), 2)]
    tasks = [OverlayPeer(f"10.0.1.{number}", end) for number, end in enumerate(ends.values(), 2)]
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
    return Topology(vtep=ends["a"], networks=(app, mesh), mesh=(port,))


def test_nothing_leads_to_a_silent_node_that_can_still_be_asked():
    whole = topology()
    led = exclude_nodes(whole, {"192.0.2.3"})
    assert led.networks[0].services[0].backends == ("10.0.1.2", "10.0.1.3")
    assert [task.address for task in led.networks[0].tasks] == ["10.0.1.2", "10.0.1.3"]
    assert led.mesh[0].backends == ("10.0.0.12", "10.0.0.13")
    assert led.networks[0].peers == whole.networks[0].peers
    assert [peer.address for peer in list_other_nodes(led)] == ["10.0.0.3", "10.0.0.4"]
    assert exclude_nodes(whole, frozenset()) is whole


def test_one_lost_answer_is_no_silence_and_the_first_answer_ends_it():
    silence = Silence()
    silence.note(["b"], {"b"})
    for _ in range(MISSED - 1):
        silence.note(["b"], set())
    silence.note(["b"], {"b"})
    for _ in range(MISSED - 1):
        silence.note(["b"], set())
    assert not silence.silent
    silence.note(["b"], set())
    assert silence.silent == {"b"}
    silence.note(["b"], {"b"})
    assert not silence.silent


def test_a_node_that_was_never_heard_has_more_time():
    """It may just have joined; or it was lost before this daemon started."""
    silence = Silence()
    for _ in range(MISSED + MORE - 1):
        silence.note(["b"], set())
    assert not silence.silent
    silence.note(["b"], set())
    assert silence.silent == {"b"}


def test_a_node_that_left_the_swarm_is_forgotten():
    silence = Silence()
    silence.note(["b"], {"b"})
    for _ in range(MISSED):
        silence.note(["b"], set())
    silence.keep([])
    assert not silence.silent


def test_a_large_swarm_is_asked_in_turns():
    nodes = {f"end{number}": f"10.0.{number // 250}.{number % 250}" for number in range(150)}
    watch = NodeWatch(nodes=lambda: nodes, inside=_nowhere, tell=_nowhere)
    turns = [watch._choose_next(nodes) for _ in range(3)]
    assert max(map(len, turns)) < len(nodes)
    assert {**turns[0], **turns[1], **turns[2]} == nodes


async def _nowhere(*_):
    await asyncio.sleep(0)


def test_a_question_has_a_right_checksum():
    message = make_echo_request(bytes(range(16)))
    words = [int.from_bytes(message[at : at + 2], "big") for at in range(0, len(message), 2)]
    total = sum(words)
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    assert total == 0xFFFF


def test_who_can_not_be_asked_any_more_is_not_silent():
    """A manager of an older version doesn't say whom to ask; or this node may not ask at all."""
    heard: list[frozenset[str]] = []
    nodes = {"b": "192.0.2.2"}

    async def refused(_act):
        raise PermissionError(1, "no raw sockets here")

    async def tell(silent):
        heard.append(silent)

    async def scenario(watch: NodeWatch) -> None:
        for _ in range(MISSED + MORE):
            watch._silence.note(nodes, set())
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(3):
                await watch.run()

    for known in ({}, nodes):
        run(scenario(NodeWatch(nodes=lambda known=known: known, inside=refused, tell=tell)))
        assert heard == [{"b"}, set()]
        heard.clear()

"""What the swarm tells of networks, translated for networking; failures tried again."""

import asyncio
from contextlib import suppress

import msgspec
import pytest

from sampan.daemon.tasks.overlay_feed import OverlayFeed, make_topology
from sampan.network.overlay.model import (
    MeshPort,
    OverlayName,
    OverlayPeer,
    OverlayService,
    OverlayState,
    Topology,
)
from sampan.swarm.networkstate import IngressPort, NodeNetworks

pytestmark = pytest.mark.anyio

TOLD = NodeNetworks(
    vtep="192.0.2.1",
    data_path_port=4790,
    networks=(
        OverlayState(
            id="n",
            name="front",
            vni=4097,
            subnets=("10.0.1.0/24",),
            gateways=("10.0.1.1",),
            mtu=1400,
            internal=True,
            attachable=True,
            options={"encrypted": ""},
            labels={"a": "b"},
            node_address="10.0.1.9/24",
            peers=(OverlayPeer(address="10.0.1.3", vtep="192.0.2.2"),),
            services=(
                OverlayService(
                    name="web", aliases=("www",), vip="10.0.1.2", backends=("10.0.1.3",)
                ),
            ),
            tasks=(OverlayName(names=("web.1.x",), address="10.0.1.3"),),
        ),
    ),
    ingress=(IngressPort(protocol="tcp", published=8080, target=80, backends=("10.0.0.3",)),),
)


@pytest.fixture
def anyio_backend():
    return "asyncio"


class Network:
    def __init__(self, *answers):
        self.answers = list(answers)
        self.calls: list[tuple[Topology, bool]] = []
        self.called = asyncio.Event()

    async def apply(self, wanted, *, thorough=False):
        self.calls.append((wanted, thorough))
        self.called.set()
        return self.answers.pop(0) if self.answers else []


def test_nothing_is_lost_in_translation():
    found = make_topology(TOLD)
    assert (found.vtep, found.port, found.networks) == ("192.0.2.1", 4790, TOLD.networks)
    assert found.mesh == (MeshPort("tcp", 8080, 80, ("10.0.0.3",)),)


def test_nodes_of_the_first_release_send_and_keep_the_same_forms():
    """What 0.1.0 writes for the networks above."""
    service = {"name": "web", "aliases": ["www"], "vip": "10.0.1.2", "backends": ["10.0.1.3"]}
    port = {"published": 8080, "target": 80, "backends": ["10.0.0.3"]}
    network = {
        "id": "n",
        "name": "front",
        "vni": 4097,
        "subnets": ["10.0.1.0/24"],
        "gateways": ["10.0.1.1"],
        "mtu": 1400,
        "internal": True,
        "attachable": True,
        "options": {"encrypted": ""},
        "labels": {"a": "b"},
        "node_address": "10.0.1.9/24",
        "peers": [{"address": "10.0.1.3", "vtep": "192.0.2.2"}],
        "services": [service],
        "tasks": [{"names": ["web.1.x"], "address": "10.0.1.3"}],
    }
    sent = {
        "vtep": "192.0.2.1",
        "data_path_port": 4790,
        "networks": [network],
        "ingress": [{"protocol": "tcp", **port}],
    }
    kept = {
        "vtep": "192.0.2.1",
        "port": 4790,
        "networks": [network],
        "mesh": [{"proto": "tcp", **port}],
    }
    older = {**kept, "networks": [{**network, "ingress": False, "created_ns": 0}]}
    assert msgspec.json.decode(msgspec.json.encode(TOLD)) == sent
    assert msgspec.json.decode(msgspec.json.encode(sent), type=NodeNetworks) == TOLD
    assert msgspec.json.decode(msgspec.json.encode(make_topology(TOLD))) == kept
    assert msgspec.json.decode(msgspec.json.encode(older), type=Topology) == make_topology(TOLD)


async def test_what_failed_is_tried_again_until_it_is_done():
    network = Network(["port 8080 is taken"], ["port 8080 is taken"])
    feed = OverlayFeed(network, retry_s=0)
    await feed.apply(TOLD)
    assert feed.problems == ("port 8080 is taken",)
    running = asyncio.create_task(feed.run())
    while len(network.calls) < 3:
        network.called.clear()
        await network.called.wait()
    running.cancel()
    with suppress(asyncio.CancelledError):
        await running
    assert feed.problems == ()
    assert [thorough for _, thorough in network.calls] == [False, True, True]


async def test_a_node_that_leaves_has_no_networks():
    network = Network()
    feed = OverlayFeed(network)
    await feed.apply(TOLD)
    await feed.leave()
    assert network.calls[-1] == (Topology(), False)

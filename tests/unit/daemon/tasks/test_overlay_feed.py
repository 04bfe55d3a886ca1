"""What the swarm tells of networks, translated for networking; failures tried again."""

import asyncio
from contextlib import suppress

import msgspec

from sampan.daemon.tasks.overlay_feed import OverlayFeed, make_topology
from sampan.network.overlay.model import MeshPort, Topology
from sampan.swarm.networkstate import NodeNetworks

# as 0.1.0 writes them
PORT = {"published": 8080, "target": 80, "backends": ["10.0.0.3"]}
NETWORK = {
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
    "services": [{"name": "web", "aliases": ["www"], "vip": "10.0.1.2", "backends": ["10.0.1.3"]}],
    "tasks": [{"names": ["web.1.x"], "address": "10.0.1.3"}],
}
NODE = {"vtep": "192.0.2.1", "networks": [NETWORK]}
SENT = {**NODE, "data_path_port": 4790, "ingress": [{"protocol": "tcp", **PORT}]}
KEPT = {**NODE, "port": 4790, "mesh": [{"proto": "tcp", **PORT}]}
TOLD = msgspec.convert(SENT, NodeNetworks)


class Network:
    def __init__(self, *answers):
        self.answers = list(answers)
        self.calls: list[tuple[Topology, bool]] = []
        self.called = asyncio.Event()

    async def apply(self, wanted, *, force=False):
        self.calls.append((wanted, force))
        self.called.set()
        return self.answers.pop(0) if self.answers else []


def test_the_conversion_preserves_all_fields():
    topology = make_topology(TOLD)
    assert (topology.vtep, topology.port, topology.networks) == ("192.0.2.1", 4790, TOLD.networks)
    assert topology.mesh == (MeshPort("tcp", 8080, 80, ("10.0.0.3",)),)


def test_wire_and_stored_formats_match_the_first_release():
    older = {**KEPT, "networks": [{**NETWORK, "ingress": False, "created_ns": 0}]}
    assert msgspec.json.decode(msgspec.json.encode(TOLD)) == SENT
    assert msgspec.json.decode(msgspec.json.encode(make_topology(TOLD))) == KEPT
    assert msgspec.json.decode(msgspec.json.encode(older), type=Topology) == make_topology(TOLD)


async def test_a_failed_update_is_retried_until_it_succeeds():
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
    assert [force for _, force in network.calls] == [False, True, True]


async def test_a_node_that_leaves_has_no_networks():
    network = Network()
    feed = OverlayFeed(network)
    await feed.apply(TOLD)
    await feed.leave()
    assert network.calls[-1] == (Topology(), False)

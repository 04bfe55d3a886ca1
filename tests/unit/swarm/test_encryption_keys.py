"""Who may be in an encrypted network, and what its nodes are told of each other."""

from msgspec.structs import replace

from sampan.swarm.model import Network, NodeDescription, TaskAttachment
from sampan.swarm.networkmap import NetworkStates
from sampan.swarm.scheduler.filters import EncryptionFilter
from sampan.swarm.scheduler.nodeset import NodeInfo
from simulation.store import MemoryStore
from unit.swarm.agent.fake_node import begin, node, task


def member(number, key):
    description = NodeDescription(encryption_key=key)
    end = f"192.0.2.{number}"
    return replace(node(f"n{number}"), description=description, data_path_addr=end)


def placed(number):
    place = TaskAttachment(network_id="secret", addresses=(f"10.0.1.{number}/24",))
    return replace(task(f"t{number}"), node_id=f"n{number}", networks=(place,))


async def test_nodes_in_the_network_get_each_other_s_keys():
    store = MemoryStore()
    secret = Network(
        id="secret", name="secret", driver="overlay", vni=4097, options={"encrypted": ""}
    )
    nodes = [member(1, "one"), member(2, "two"), member(3, "three")]
    await begin(store, secret, *nodes, placed(1), placed(2))
    states = NetworkStates(store.tables)
    assert states.of("n1")[0].keys == {"192.0.2.1": "one", "192.0.2.2": "two"}
    fits = EncryptionFilter.of(placed(1), store.tables)
    assert fits.check(NodeInfo(nodes[0]))
    assert not fits.check(NodeInfo(member(4, "")))
    assert EncryptionFilter.of(task("plain"), store.tables) is None

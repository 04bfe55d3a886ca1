"""The first objects of a swarm, and the last manager's word about who manages it.

found   after `init`: the cluster, this node, the network of the routing mesh; done once, and
        again by the next start if it hadn't got that far
claim   after `init --force-new-cluster`: this node is the only manager, all others are workers
"""

from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from sampan.swarm.allocator.subnets import ingress_network
from sampan.swarm.etcd.members import Members
from sampan.swarm.membership.authority import issuer_facts
from sampan.swarm.membership.defaults import new_node
from sampan.swarm.model import Cluster, Manager, Node
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.store.interface import (
    Create,
    ObjectMissing,
    Store,
    update_node,
)


async def found(
    store: Store, identity: NodeIdentity, members: Members | None, peer_url: str
) -> None:
    """`members`: of the managers' own etcd, in which this one is reached at `peer_url`."""
    assert identity.keyring is not None
    cluster = identity.keyring.founding
    if cluster is None:
        return
    if not store.tables.count(Cluster):
        node = new_node(identity.state.node_id, "manager", identity.state.availability)
        manager = Manager(addr=identity.state.advertise, member_id=identity.state.node_id)
        if members is not None:
            member_id = (await members.status()).member
            manager = replace(manager, member_id=member_id, peer_url=peer_url)
        node = replace(node, manager=manager, tls=issuer_facts(cluster))
        await store.apply(Create(cluster), Create(node), Create(ingress_network()))
    await identity.keep(replace(identity.keyring, founding=None))


async def claim(store: Store, identity: NodeIdentity, members: Members, peer_url: str) -> None:
    own, status = identity.state, await members.status()
    if any(one.peer_url != peer_url for one in await members.list()):
        await members.relocate(status.member, peer_url)
    manager = Manager(addr=own.advertise, member_id=status.member, peer_url=peer_url)
    for node in store.tables.all(Node):
        with suppress(ObjectMissing):
            change = partial(_set_role, manager if node.id == own.node_id else None)
            await update_node(store, node.id, change)


def _set_role(manager: Manager | None, node: Node) -> Node:
    """Return the node as that manager, or as a worker if `manager` is None."""
    if manager is None and node.role != "manager" and node.manager is None:
        return node
    role = "worker" if manager is None else "manager"
    return replace(node, role=role, manager=manager, spec=replace(node.spec, Role=role))

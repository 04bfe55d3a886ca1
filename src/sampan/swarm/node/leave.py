"""A node's last steps in a swarm, each of which may fail: it leaves all the same."""

import asyncio
import logging
from contextlib import aclosing

from msgspec.structs import replace

from sampan.errors import SampanError
from sampan.lib.log import fields
from sampan.swarm.etcd.members import LastManager
from sampan.swarm.membership.documents import DEPARTURE
from sampan.swarm.model import Node
from sampan.swarm.node.identity import NodeIdentity
from sampan.swarm.node.manager import ManagerRole
from sampan.swarm.peer.client import KnownManagers, ManagerCaller, PeerClient
from sampan.swarm.peer.credentials import NodeCredentials
from sampan.swarm.store.interface import Store, Update

log = logging.getLogger(__name__)


async def resign(manager: ManagerRole, store: Store, node_id: str) -> None:
    """Leave the store in order, if the others can go on without this node.

    Raises LastManager, LossOfQuorum, NoQuorum, EtcdSilent, OutOfDate.
    """
    node = store.tables.find(Node, node_id)
    if node is None or node.manager is None:
        return
    try:
        manager.check_removal(node.id)
    except LastManager:
        await manager.erase()
        raise
    member_id = node.manager.member_id
    spec = replace(node.spec, Role="worker")
    await store.apply(Update(replace(node, spec=spec, role="worker", manager=None)))
    await manager.leave(member_id)


async def announce_departure(identity: NodeIdentity) -> None:
    """Tell one manager that this node has left, so that its tasks get successors at once.

    Call it after the agent has ended, which would register anew. Failures are only logged.
    """
    managers = identity.state.managers.items()
    others = [address for name, address in managers if name != identity.state.node_id]
    if identity.keyring is None or not others:  # it hasn't joined yet, or is locked
        return
    try:
        client = PeerClient(NodeCredentials(identity.files.tls).client)
        async with aclosing(client), asyncio.timeout(DEPARTURE.timeout_s):
            await ManagerCaller(client, KnownManagers(others)).ask(DEPARTURE, None)
    except (SampanError, OSError) as error:  # TimeoutError and ssl.SSLError are OSErrors
        log.info(fields("departure not announced", reason=error))

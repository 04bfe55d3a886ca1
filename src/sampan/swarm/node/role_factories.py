"""The components that run on this node for each of its roles, and their contexts.

`SwarmNode` starts and stops these with the node's role:

    agent     on every member that isn't locked
    manager   on every manager, once its replica of the store is there
    leader    on the manager that leads, for as long as it leads
    leave     once, when the node isn't a member any more
"""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from msgspec import Struct

from sampan.swarm.etcd.external import ExternalEtcd
from sampan.swarm.leader import SwarmComponent
from sampan.swarm.peer.client import ManagerCaller, PeerClient
from sampan.swarm.peer.server import PeerRoute
from sampan.swarm.store.interface import Store


class ManagerContext(Struct, frozen=True):
    node_id: str
    store: Store
    client: PeerClient
    is_store_unresponsive: Callable[[], bool]  # its etcd doesn't respond


class ManagerServices(Struct, frozen=True):
    """A manager's routes, and the components that run on every manager."""

    routes: Sequence[PeerRoute] = ()
    components: Sequence[SwarmComponent] = ()


class AgentContext(Struct, frozen=True):
    """The inputs of an agent. The managers of `caller` are kept current; it owns `directory`."""

    node_id: str
    caller: ManagerCaller
    directory: Path
    address: str
    data_path_addr: str
    exchange_addr: str


class RoleFactories(Struct, frozen=True):
    """Factories that are called each time the node assumes a role.

    `leave` removes the swarm's containers and networks from this node, and is idempotent.
    `exchange_routes` are served by every member, including workers. `external_etcd` is the etcd to
    use instead of an embedded one.
    """

    manager: Callable[[ManagerContext], ManagerServices]
    leader: Callable[[ManagerContext], Sequence[SwarmComponent]]
    agent: Callable[[AgentContext], SwarmComponent]
    leave: Callable[[], Awaitable[None]]
    exchange_routes: Sequence[PeerRoute] = ()
    external_etcd: ExternalEtcd | None = None

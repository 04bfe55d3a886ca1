"""The overlay network state sent to a node. Derived by networkmap.py, never stored.

A node gets every `IngressPort`, and an `OverlayState` for ingress and each network that its tasks
use. A state is identical for all nodes except for `node_address`, so it is computed once.

`peers` are the reachable addresses: nodes, and assigned tasks that have not ended, whatever their
desired state. A node recognizes its own tasks by `vtep`. `backends` receive traffic: tasks that are
running (and healthy), should keep running, and are not on a node that is down.

A stopping task therefore leaves DNS, VIPs and the routing mesh while it still runs. States are
applied before tasks, and the agent waits for all other nodes (agent/stop_barrier.py) before it
sends the stop signal.
"""

import msgspec

from sampan.network.overlay.model import MeshRoute, OverlayState
from sampan.wire.extensions.swarm_sites import EntryPlan


class IngressPort(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    protocol: str
    published: int
    target: int
    backends: tuple[str, ...] = ()
    # Tasks see the clients' IP addresses.
    keeps_source: bool = False
    proxy_protocol: int = 0


class NodeNetworks(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A node's complete network state. The node applies only the difference."""

    vtep: str = ""  # this node's own data path address
    data_path_port: int = 4789
    networks: tuple[OverlayState, ...] = ()
    ingress: tuple[IngressPort, ...] = ()
    # Only entry nodes get the domains of services.
    routes: tuple[MeshRoute, ...] = ()
    domains: EntryPlan | None = None

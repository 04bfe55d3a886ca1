"""The state of overlay networks as a node gets it. Derived by networkmap.py, never stored.

    OverlayState   one network: what it is, where all its addresses are, what its names mean
    IngressPort    one published port of the routing mesh: the same on every node

A node gets the states of the networks that it uses: a task of its own is in one, or it is ingress.
The state of a network is the same object for all nodes but for `node_address`, so it is computed,
and may be encoded, once for all of them.

`peers` are addresses that may be talked to: tasks that are placed and not over, whatever they are
told to become, and nodes. `backends` are addresses that others shall be led to: only tasks that
run, shall go on running, and are not on a node that is down (a task with a health check runs once
it is healthy). So a task that is told to stop leaves names, VIPs and the mesh while it still
runs. Whoever delivers states and tasks to a node sends the states first, and an agent applies
them, and waits until all others have (agent/stop_barrier), before it sends the signal to stop.

Own tasks are among the peers: a node tells them by `vtep`, its own data path address.
"""

import msgspec

from sampan.network.overlay.model import OverlayState


class IngressPort(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    protocol: str
    published: int
    target: int
    backends: tuple[str, ...] = ()
    keeps_source: bool = False
    proxy_protocol: int = 0


class NodeNetworks(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """All that a node is told: the whole truth each time, applied as the difference."""

    vtep: str = ""  # this node's own data path address
    data_path_port: int = 4789
    networks: tuple[OverlayState, ...] = ()
    ingress: tuple[IngressPort, ...] = ()

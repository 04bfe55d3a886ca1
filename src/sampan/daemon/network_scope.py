"""Decide whether a new network belongs to this node or to its swarm."""

from sampan.wire.networks import NetworkCreate


def is_for_swarm(request: NetworkCreate) -> bool:
    """Return whether the swarm must create the network. Config-only networks are local."""
    shared = request.Driver == "overlay" or request.Scope == "swarm" or request.Ingress
    return bool(shared) and not request.ConfigOnly

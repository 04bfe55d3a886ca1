"""Decide whether a new network belongs to this node or to its swarm."""

from sampan.wire.networks import NetworkCreate


def is_swarm_scoped(request: NetworkCreate) -> bool:
    """Return whether the swarm must create the network. Config-only networks are local."""
    is_cluster_wide = request.Driver == "overlay" or request.Scope == "swarm" or request.Ingress
    return bool(is_cluster_wide) and not request.ConfigOnly

"""Choose the entry nodes, which serve the domains of services. Pure."""

from collections.abc import Iterable

from sampan.swarm.model import Node
from sampan.wire.extensions.features import SERVICE_DOMAINS
from sampan.wire.extensions.labels import ENTRY, read_labels

# Each entry node orders its own certificate. Let's Encrypt issues five a week for one domain.
MAX_ENTRY_NODES = 5
REMOVAL_HINT = f"remove an entry node with `sampan node update --label-add {ENTRY}=false NODE`"


def is_entry_requested(node: Node) -> bool:
    """Return whether the node's label, or else the manager role, makes it an entry node."""
    label = read_labels(node.spec.Labels).get(ENTRY)
    return label == "true" or (label != "false" and node.spec.Role == "manager")


def supports_domains(node: Node) -> bool:
    return SERVICE_DOMAINS in node.description.features


def list_entry_nodes(nodes: Iterable[Node]) -> list[Node]:
    """Return the entry nodes, oldest first, including those that are down.

    Skips outdated engines, and the newest nodes if joining managers have exceeded the limit.
    """
    requested = [node for node in nodes if is_entry_requested(node) and supports_domains(node)]
    requested.sort(key=lambda node: (node.first_version, node.created_ns, node.id))
    return requested[:MAX_ENTRY_NODES]


def explain_skipped(node: Node) -> str:
    """Return the problem of a node that is not in `list_entry_nodes`, or "" if it has none."""
    if not node.description.hostname:  # it is still joining
        return ""
    if not supports_domains(node) and (node.manager or is_entry_requested(node)):
        return "its engine is too old for domains on services: upgrade it"
    if is_entry_requested(node):
        return f"the swarm already has {MAX_ENTRY_NODES} entry nodes: {REMOVAL_HINT}"
    return ""

"""Converts store commits to swarm-scoped `docker events` (pure).

Every manager emits events for every commit that its replica receives. Nodes are named by hostname.
Tasks and the cluster have no events. Internal changes (heartbeats, address allocation) produce
update events only where they do in dockerd.
"""

from msgspec import Struct

from sampan.swarm.model import Config, Network, Node, Object, Secret, Service
from sampan.swarm.store.interface import StoreAction, StoreEvent

_ACTIONS = {
    StoreAction.CREATED: "create",
    StoreAction.UPDATED: "update",
    StoreAction.REMOVED: "remove",
}


class ClientEvent(Struct, frozen=True):
    type: str
    action: str
    actor_id: str
    attributes: dict[str, str]
    time_ns: int


def make_client_event(event: StoreEvent) -> ClientEvent | None:
    """Convert a change in the store to an event of `docker events`; None if it has none.

    The attributes are `name`, a network's `type`, and an update's changes. A node update needs a
    changed spec or state. A removal has the time 0.
    """
    item = event.item
    if not isinstance(item, Config | Network | Node | Secret | Service):
        return None
    attributes = {"name": _get_name(item)}
    if isinstance(item, Network):
        attributes["type"] = item.driver
    if event.action is StoreAction.UPDATED and event.old is not None:
        changes = _describe_changes(item, event.old)
        if isinstance(item, Node) and not changes and item.spec == getattr(event.old, "spec", None):
            return None
        attributes |= changes
    time_ns = item.updated_ns if event.action is not StoreAction.REMOVED else 0
    return ClientEvent(item.KIND, _ACTIONS[event.action], item.id, attributes, time_ns)


def _get_name(item: Object) -> str:
    """Return the object's name, or ""; a node without a name has its hostname."""
    if isinstance(item, Node):
        return item.spec.Name or item.description.hostname
    return item.unique_name or ""


def _describe_changes(item: Object, old: Object) -> dict[str, str]:
    """Return event attributes like `state.old` and `state.new` for a changed node or service.

    Compares a node's availability, role and state, and a service's image, replicas and update
    state. Empty values are omitted.
    """
    pairs: dict[str, tuple[str, str]] = {}
    if isinstance(item, Node) and isinstance(old, Node):
        pairs = {
            "availability": (old.spec.Availability, item.spec.Availability),
            "role": (old.spec.Role, item.spec.Role),
            "state": (old.status.state, item.status.state),
        }
    if isinstance(item, Service) and isinstance(old, Service):
        pairs = {
            "image": (_get_image(old), _get_image(item)),
            "replicas": (_get_replicas(old), _get_replicas(item)),
            "updatestate": (old.update_state, item.update_state),
        }
    changes: dict[str, str] = {}
    for key, (before, after) in pairs.items():
        if before != after:
            changes |= {
                f"{key}.{suffix}": value for suffix, value in (("old", before), ("new", after))
            }
    return {key: value for key, value in changes.items() if value}


def _get_image(service: Service) -> str:
    container = service.spec.TaskTemplate.ContainerSpec
    return container.Image if container is not None else ""


def _get_replicas(service: Service) -> str:
    """Return the replica count as text; "" unless the service is replicated."""
    replicated = service.spec.Mode.Replicated
    return "" if replicated is None else str(replicated.Replicas)

"""Keep a pinned service with its data when an earlier spec is restored. Pure.

A pin is the constraint `node.id==ID`. After a volume was restored on another node, earlier releases
still name the node with the outdated copy. So a rollback takes the node from the existing service,
and for a service that was removed, from the history's record of its volumes.
"""

from collections.abc import Iterable, Mapping

from sampan.errors import Conflict
from sampan.swarm.control.image_ids import get_container
from sampan.swarm.model import Node, Service
from sampan.swarm.orchestrator.policies import get_placement, get_replicas
from sampan.swarm.orchestrator.tasks import sort_by_age
from sampan.swarm.releases import specs
from sampan.swarm.releases.history import StackHistory
from sampan.swarm.releases.record import ReleaseTarget
from sampan.swarm.scheduler import constraints
from sampan.swarm.store.tables import Tables
from sampan.swarm.volume_moves import get_move_mode
from sampan.wire.projects.node_volumes import NodeVolumes
from sampan.wire.services import ServiceSpec


def find_pin(spec: ServiceSpec) -> str:
    """Return the ID of the node to which the spec is pinned, or ""."""
    return next(filter(None, map(_parse_pin, _list_constraints(spec))), "")


def list_volumes(spec: ServiceSpec) -> set[str]:
    """Return the named volumes of a spec that don't move with its tasks."""
    return {
        mount.Source
        for mount in get_container(spec).Mounts or ()
        if mount.Type in {"", "volume"} and mount.Source and not get_move_mode(mount)
    }


def has_writable_data(spec: ServiceSpec) -> bool:
    mounts = get_container(spec).Mounts or ()
    return any(mount.Source and not mount.ReadOnly for mount in mounts)


def locate_volumes(tables: Tables, history: StackHistory) -> dict[str, str]:
    """Map each volume that the stack has ever pinned to the ID of its current node.

    If services that share a volume disagree, the moved service decides, or else the record.
    """
    recorded = history.last.status.volume_nodes if history.last else {}
    expected_pins = {name: find_pin(old.Spec) for name, old in history.map_expected().items()}
    candidates: dict[str, set[str]] = {}
    moved: dict[str, str] = {}
    for name, service in specs.map_services(tables, history.stack).items():
        expected_pin = expected_pins.get(name)
        node_id = _find_node(tables, service) if expected_pin else find_pin(service.spec)
        for volume in list_volumes(service.spec) if node_id else ():
            candidates.setdefault(volume, set()).add(node_id)
            if expected_pin and node_id != expected_pin:
                moved[volume] = node_id
    agreed = {volume: min(nodes) for volume, nodes in candidates.items() if len(nodes) == 1}
    return recorded | agreed | moved


def keep_with_data(
    tables: Tables, spec: ServiceSpec, current: Service | None, volume_nodes: Mapping[str, str]
) -> ServiceSpec:
    """Return an earlier spec of the service `current`, pinned to the node that has its data now.

    Raises Conflict if its volumes are on several nodes.
    """
    pin = find_pin(spec)
    if current and not (pin or find_pin(current.spec)):
        return spec
    volumes = list_volumes(spec)
    locations = dict(volume_nodes)
    current_node = _find_node(tables, current) if current else ""
    if current and current_node:
        locations |= dict.fromkeys(list_volumes(current.spec), current_node)
    nodes = {locations[volume] for volume in volumes & locations.keys()}
    if len(nodes) > 1:
        raise Conflict(
            f"the earlier version of {spec.Name} needs the volumes {', '.join(sorted(volumes))}, "
            "which are on different nodes now",
            hint="restore them on one node, and deploy that version's Compose file",
        )
    if not volumes and current and has_writable_data(spec) and has_writable_data(current.spec):
        nodes = {current_node}  # a bind mount
    node_id = min(nodes, default="")
    return _move_pin(tables, spec, node_id) if node_id not in {"", pin} else spec


def map_returning_volumes(target: ReleaseTarget) -> dict[str, str]:
    """Map the volumes that a rollback mounts again to their nodes.

    Jobs and services without replicas are left out, because they may never have created a volume.
    """
    returning: dict[str, str] = {}
    for name in target.planned.keys() & target.services.keys():
        spec = target.services[name].Spec
        current = target.previous.get(name)
        if find_pin(spec) and spec.Mode.Replicated and get_replicas(spec):
            volumes = list_volumes(spec) - (list_volumes(current.Spec) if current else set())
            returning |= {volume: find_pin(spec) for volume in volumes if "{{" not in volume}
    return returning


def check_volumes_exist(volume_nodes: Mapping[str, str], nodes: Iterable[NodeVolumes]) -> None:
    """Raise Conflict if a node reports that it doesn't have one of its volumes."""
    for node in nodes:
        expected = {volume for volume, node_id in volume_nodes.items() if node_id == node.NodeID}
        if not node.Error and (missing := sorted(expected - set(node.Volumes))):
            raise Conflict(
                f"nothing was changed: that release needs volumes that {node.Hostname} no longer "
                f"has: {', '.join(missing)}",
                hint="restore them on that node, or create empty ones with `sampan volume create`",
            )


def check_pin_kept(tables: Tables, service: Service, spec: ServiceSpec) -> None:
    """Raise Conflict if an update would let an atomic stack's service leave its volume's node."""
    volumes = list_volumes(service.spec) & list_volumes(spec)
    stack = specs.get_stack(service.spec)
    if not volumes or not StackHistory(tables, stack).entries:
        return
    if _is_bound_to_one_node(tables, service.spec) and not _is_bound_to_one_node(tables, spec):
        raise Conflict(
            f"service {spec.Name} of the atomic stack {stack} must remain pinned, or it could "
            f"start with an empty volume {min(volumes)} on another node",
            hint="deploy with a current `sampan stack deploy`, or add the constraint "
            f"node.id=={_find_node(tables, service)}",
        )


def _is_bound_to_one_node(tables: Tables, spec: ServiceSpec) -> bool:
    rules = _list_constraints(spec)
    allowed = [node for node in tables.all(Node) if constraints.is_node_allowed(rules, node)]
    return bool(rules) and len(allowed) <= 1


def _move_pin(tables: Tables, spec: ServiceSpec, node_id: str) -> ServiceSpec:
    """Return the spec pinned to the node, without the constraints that exclude that node."""
    node = tables.find(Node, node_id)
    kept = [
        text
        for text in _list_constraints(spec)
        if not _parse_pin(text) and (node is None or constraints.is_node_allowed([text], node))
    ]
    return specs.with_constraints(spec, [*kept, f"node.id=={node_id}"])


def _find_node(tables: Tables, service: Service) -> str:
    """Return the service's pin; if a user has replaced the pin, the node of its newest task."""
    tasks = [task for task in tables.list_service_tasks(service.id) if task.node_id]
    return find_pin(service.spec) or (sort_by_age(tasks)[-1].node_id if tasks else "")


def _list_constraints(spec: ServiceSpec) -> list[str]:
    return get_placement(spec.TaskTemplate).Constraints or []


def _parse_pin(constraint: str) -> str:
    key, _, node_id = constraint.partition("==")
    return node_id.strip() if key.strip().lower() == "node.id" else ""

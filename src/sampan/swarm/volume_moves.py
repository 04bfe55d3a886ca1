"""Identifies and locates the volumes that move with their task (pure).

    --mount type=volume,source=data,target=/data,volume-opt=move=yes

The store records the node that has a volume's content (model.Volume). Without a record, the content
is on the node of the task's predecessor. If that node is down, `yes` waits, and `force` continues
with the newest copy on another node.
"""

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.swarm.agent.templates import TEMPLATE_MARKER, TemplateExpander
from sampan.swarm.control.rpc_errors import RpcInvalidArgument
from sampan.swarm.model import Node, Task, Volume
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.tables import Tables, get_slot_key
from sampan.wire.containers import Mount
from sampan.wire.services import ServiceSpec, TaskSpec
from sampan.wire.swarm import NodeSpec

MOVE_OPTION = "move"
MODE_YES = "yes"
MODE_FORCE = "force"
SLOT_PLACEHOLDER = ".Task.Slot"
_UNSTABLE_PLACEHOLDERS = (".Node.", ".Task.ID", ".Task.Name")
_EMPTY_NODE = Node(id="", spec=NodeSpec())


class VolumeLocation(Struct, frozen=True):
    """The node that has a volume, or "" if no node has it yet.

    `copy_id` names a copy that replaces an unreachable volume.
    """

    node_id: str = ""
    copy_id: str = ""
    unavailable_reason: str = ""


def get_move_mode(mount: Mount) -> str:
    """Return the mount's option `move`, or "" if its volume stays on its node."""
    driver = mount.VolumeOptions.DriverConfig if mount.VolumeOptions is not None else None
    return ((driver.Options if driver is not None else None) or {}).get(MOVE_OPTION, "")


def strip_move_option(mount: Mount) -> Mount:
    """Return the mount without the option `move`, which the engine does not accept."""
    volume = mount.VolumeOptions
    if not get_move_mode(mount) or volume is None or volume.DriverConfig is None:
        return mount
    options = {
        key: value
        for key, value in (volume.DriverConfig.Options or {}).items()
        if key != MOVE_OPTION
    }
    driver = replace(volume.DriverConfig, Options=options or None)
    return replace(mount, VolumeOptions=replace(volume, DriverConfig=driver))


def _list_moving_mounts(spec: TaskSpec) -> list[Mount]:
    """Return the mounts of volumes that move with their task to another node."""
    mounts = spec.ContainerSpec.Mounts if spec.ContainerSpec else None
    return [mount for mount in mounts or () if get_move_mode(mount)]


def has_moving_volumes(spec: TaskSpec) -> bool:
    """Return whether the task mounts a volume that moves with it to another node."""
    return bool(_list_moving_mounts(spec))


def map_moving_volumes(task: Task) -> dict[str, str]:
    """Return the mode, `yes` or `force`, of the task's moving volumes by expanded name."""
    if not has_moving_volumes(task.spec):
        return {}
    expander = TemplateExpander(task, _EMPTY_NODE)
    return {
        expander.expand(mount.Source, "mounts"): get_move_mode(mount)
        for mount in _list_moving_mounts(task.spec)
    }


def check_moving_volumes(spec: ServiceSpec) -> None:
    """Raise RpcInvalidArgument if the service has a moving volume that can't move.

    It must be a named, plain local volume with mode `yes` or `force`, in a replicated service that
    does not update start-first. Its name must not depend on the node or task, and must contain the
    slot if there are several replicas.
    """
    replicated = spec.Mode.Replicated
    for mount in _list_moving_mounts(spec.TaskTemplate):
        driver = mount.VolumeOptions.DriverConfig if mount.VolumeOptions else None
        prefix = f"ContainerSpec: volume {mount.Source or mount.Target} can't move with its task: "
        if get_move_mode(mount) not in {MODE_YES, MODE_FORCE}:
            raise RpcInvalidArgument(
                prefix
                + f"volume-opt=move must be {MODE_YES} or {MODE_FORCE}, "
                + f"not {get_move_mode(mount)!r}"
            )
        if (mount.Type or "volume") != "volume" or not mount.Source:
            raise RpcInvalidArgument(prefix + "it needs a name (source=...)")
        if driver is not None and (
            driver.Name not in {"", "local"} or len(driver.Options or {}) > 1
        ):
            raise RpcInvalidArgument(prefix + "only plain local volumes can move")
        if replicated is None:
            raise RpcInvalidArgument(prefix + "only volumes of replicated services can move")
        if any(option in mount.Source for option in _UNSTABLE_PLACEHOLDERS):
            raise RpcInvalidArgument(
                prefix + "its name must be the same on each node and for each task"
            )
        if (replicated.Replicas or 0) > 1 and not (
            TEMPLATE_MARKER in mount.Source and SLOT_PLACEHOLDER in mount.Source
        ):
            raise RpcInvalidArgument(
                prefix + "each replica needs a volume of its own: use "
                f"source={mount.Source.partition(TEMPLATE_MARKER)[0]}-{{{{{SLOT_PLACEHOLDER}}}}}"
            )
        if spec.UpdateConfig is not None and spec.UpdateConfig.Order == "start-first":
            raise RpcInvalidArgument(
                prefix + "update order start-first would have two tasks write to it"
            )


def locate_volume(tables: Tables, task: Task, name: str, mode: str) -> VolumeLocation:
    """Return the node from which the task can get the volume, or the reason why it can't.

    If the volume's node is down or removed, mode `force` selects the newest copy on a live node and
    sets `copy_id`. Without a volume record, uses the node of the task's latest predecessor, or "".
    """
    volume = tables.find_named(Volume, name)
    owner_id = volume.node_id if volume is not None else _find_last_node(tables, task, name)
    node = tables.find(Node, owner_id) if owner_id else None
    if not owner_id or (node is not None and node.status.state != NodeState.DOWN):
        return VolumeLocation(owner_id)
    reason = f"volume {name} is on node {get_node_name(node) if node else owner_id}, which "
    reason += "is down" if node else "isn't in the swarm any more"
    if mode != MODE_FORCE:
        return VolumeLocation(owner_id, unavailable_reason=reason)
    copies = volume.copies if volume is not None else {}
    live_copies = {
        node_id: copy
        for node_id, copy in copies.items()
        if (holder := tables.find(Node, node_id)) is not None
        and holder.status.state != NodeState.DOWN
    }
    if not live_copies:
        return VolumeLocation(
            owner_id, unavailable_reason=f"{reason}, and no other node has a copy"
        )
    newest = max(live_copies, key=lambda node_id: live_copies[node_id].taken_ns)
    return VolumeLocation(newest, copy_id=live_copies[newest].copy_id)


def _find_last_node(tables: Tables, task: Task, name: str) -> str:
    """Return the node on which the task's latest predecessor used the volume, or ""."""
    predecessors = [
        sibling
        for sibling in tables.list_slot_tasks(get_slot_key(task))
        if sibling.id != task.id and _has_started(sibling) and _has_volume(sibling, name)
    ]
    return (
        max(predecessors, key=lambda sibling: sibling.first_version).node_id if predecessors else ""
    )


def _has_started(task: Task) -> bool:
    """Return whether the task is starting or running, or terminated after it had a container."""
    return bool(task.node_id) and (
        task.status.state in {TaskState.STARTING, TaskState.RUNNING}
        or (task.status.state > TaskState.RUNNING and task.status.container is not None)
    )


def _has_volume(task: Task, name: str) -> bool:
    """Return whether the task mounts the named volume; False if a template is invalid."""
    container = task.spec.ContainerSpec
    expander = TemplateExpander(task, _EMPTY_NODE)
    try:
        return any(
            (mount.Type or "volume") == "volume" and expander.expand(mount.Source, "mounts") == name
            for mount in (container.Mounts or () if container else ())
        )
    except InvalidArgument:
        return False


def get_node_name(node: Node) -> str:
    """Return the node's name, or else its hostname, or else its id."""
    return node.spec.Name or node.description.hostname or node.id


def get_exchange_address(node: Node) -> str:
    """Return the address at which the node serves volumes and images; "" if it can't."""
    return node.manager.addr if node.manager is not None else node.exchange_addr

"""Find the stack volumes without a recent backup, and the commands that recover a lost node's.

Pure: the inputs are the swarm's store and each node's last report about its backups.
"""

from collections.abc import Iterator

from msgspec import Struct

from sampan.lib.units import NANOS
from sampan.swarm.agent.templates import TemplateExpander
from sampan.swarm.model import Node, Service
from sampan.swarm.orchestrator.policies import is_job
from sampan.swarm.scheduler.constraints import is_node_allowed
from sampan.swarm.states import TaskState
from sampan.swarm.store.tables import Tables
from sampan.wire.containers import Mount
from sampan.wire.extensions.labels import ATOMIC, PREFIX, read_labels
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import Advice

RECENT_NS = 48 * 3600 * NANOS
_STACK_LABEL = "com.docker.stack.namespace"
_PIN_PREFIX = "node.id=="


class NodeBackup(Struct, frozen=True, kw_only=True):
    """A node's last backup. Each set has volume names and host paths."""

    hostname: str = ""
    repository: str = ""  # without credentials
    saved_ns: int = 0
    is_on_schedule: bool = False  # a backup is scheduled, and the last attempt made a backup
    saved: frozenset[str] = frozenset()
    unsaved: frozenset[str] = frozenset()
    new: frozenset[str] = frozenset()  # the unsaved ones that no backup has tried to save
    excluded: frozenset[str] = frozenset()


class StackData(Struct):
    """The data of one stack on one node, and the services that can run only there."""

    stack: str
    node_id: str
    is_atomic: bool = False
    names: set[str] = set()  # volumes, and the writable bind mounts of pinned services
    pinned: list[Service] = []


def list_stack_data(tables: Tables) -> list[StackData]:
    """Return where each stack has data: on its services' only nodes, or where their tasks run."""
    located: dict[tuple[str, str], StackData] = {}
    for service in tables.all(Service):
        labels = read_labels(service.spec.Labels)
        stack = labels.get(_STACK_LABEL)
        if not stack or not _list_data_mounts(service):
            continue
        pin = _find_pin(tables, service)
        for node_id, name in _locate_data(tables, service, pin):
            data = located.setdefault((stack, node_id), StackData(stack, node_id))
            data.is_atomic |= labels.get(ATOMIC) == "true"
            data.names.add(name)
            is_migration = is_job(service) and f"{PREFIX}schedule" not in labels
            if node_id == pin and not is_migration and service not in data.pinned:
                data.pinned.append(service)  # updating a migration would run it again
    return [located[key] for key in sorted(located)]


def _list_data_mounts(service: Service) -> list[Mount]:
    """Return the named volumes that are stored on a node, and the writable bind mounts."""
    container = service.spec.TaskTemplate.ContainerSpec
    mounts = []
    for mount in (container.Mounts or ()) if container else ():
        driver = mount.VolumeOptions.DriverConfig if mount.VolumeOptions else None
        is_remote = driver is not None and (driver.Options or {}).get("type", "none") != "none"
        is_local_volume = mount.Type in {"", "volume"} and mount.Source and not is_remote
        if is_local_volume or (mount.Type == "bind" and not mount.ReadOnly):
            mounts.append(mount)
    return mounts


def _list_constraints(service: Service) -> list[str]:
    placement = service.spec.TaskTemplate.Placement
    return list(placement.Constraints or ()) if placement else []


def _find_pin(tables: Tables, service: Service) -> str:
    """Return the id of the only node that the constraints allow, even if it was removed, or ""."""
    constraints = _list_constraints(service)
    for constraint in constraints:
        if constraint.startswith(_PIN_PREFIX):
            return constraint.removeprefix(_PIN_PREFIX)
    allowed = [node.id for node in tables.all(Node) if is_node_allowed(constraints, node)]
    return allowed[0] if constraints and len(allowed) == 1 else ""


def _locate_data(tables: Tables, service: Service, pin: str) -> Iterator[tuple[str, str]]:
    """Yield a node's id with the name of a volume or bind mount on that node."""
    for mount in _list_data_mounts(service):
        if pin and "{{" not in mount.Source:
            yield pin, mount.Source
        elif mount.Type != "bind":
            for task in tables.list_service_tasks(service.id):
                node = tables.find(Node, task.node_id)
                if node and task.status.state == TaskState.RUNNING:
                    yield node.id, TemplateExpander(task, node).expand(mount.Source, "mounts")


def explain_missing_backup(data: StackData, backup: NodeBackup, now_ns: int) -> str:
    """Return which data has no recent backup, and why; "" if all of it has one."""
    age_ns = now_ns - backup.saved_ns
    names = data.names & backup.unsaved
    if not backup.repository:
        reason = "no backup is set up there"
    elif age_ns > RECENT_NS and not backup.is_on_schedule and data.names & backup.saved:
        names |= data.names & backup.saved
        reason = f"the last backup there was {format_rough_duration(age_ns / NANOS)} ago"
    else:
        reason = "missing from the last backup there"
    return f"{', '.join(sorted(names))} on {backup.hostname} ({reason})" if names else ""


def is_backup_overdue(data: StackData, backup: NodeBackup) -> bool:
    """Return whether missing data is a problem: not if it awaits its first scheduled backup."""
    is_awaited = backup.is_on_schedule and data.names & backup.unsaved <= backup.new
    return data.is_atomic and not is_awaited


def advise_on_lost_node(
    data: StackData, backup: NodeBackup, target: Node, now_ns: int
) -> Advice | None:
    """Return the commands that restore a lost node's data on `target`, and pin its services there.

    A failed restore stops the commands, so that no service starts with an empty volume.
    """
    sources = {mount.Source for service in data.pinned for mount in _list_data_mounts(service)}
    known = backup.saved | backup.unsaved | backup.excluded
    names = {name for name in sources & data.names if name in known or not name.startswith("/")}
    if not names:
        return None
    text = f"Stack {data.stack} has {', '.join(sorted(names))} on {backup.hostname}, which is down."
    if lost := names & backup.unsaved:
        return Advice(f"{text} No backup has {', '.join(sorted(lost))}: start that node again")
    if excluded := names & backup.excluded:
        text += f" The backups exclude {', '.join(sorted(excluded))}, which would start empty."
    age = format_rough_duration((now_ns - backup.saved_ns) / NANOS)
    text += (
        " If the node won't return, restore its backup"
        + (f" from {age} ago" if backup.saved_ns else ", if it has one,")
        + " on this manager. Later writes are lost. Put that node's backup key in key.txt, and run"
    )
    source = ["--from", backup.repository or "REPOSITORY", "--key-file", "key.txt"]
    commands = [["sampan", "restore", *source, name] for name in sorted(names - excluded)]
    commands += [_make_pin_command(service, target) for service in data.pinned]
    return Advice(text, " && ".join(map(join_command, commands)))


def _make_pin_command(service: Service, target: Node) -> list[str]:
    command = ["sampan", "service", "update", "-d"]
    for constraint in _list_constraints(service):
        if not is_node_allowed([constraint], target):
            command += ["--constraint-rm", constraint]
    return [*command, "--constraint-add", _PIN_PREFIX + target.id, service.spec.Name]

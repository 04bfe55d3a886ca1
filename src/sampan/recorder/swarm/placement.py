"""Name the constraint or the resource for which a task is pending, and the command that fixes it.

The scheduler's own message is Docker's, which names only the kind of requirement.
"""

from collections.abc import Sequence

from msgspec import Struct

from sampan.lib.units import NANOS
from sampan.recorder.facts import make_command
from sampan.swarm.model import Node, Task
from sampan.swarm.orchestrator.policies import get_placement
from sampan.swarm.orchestrator.tasks import is_available, is_desired, is_on_node
from sampan.swarm.scheduler import constraints
from sampan.swarm.scheduler.resources import ResourceCounts
from sampan.swarm.states import NodeState, TaskState
from sampan.swarm.store.tables import Tables
from sampan.wire.recorder.formatting import format_bytes
from sampan.wire.recorder.records import Advice


class UnmetRequirement(Struct, frozen=True):
    cause: str
    fix: Advice


def is_unschedulable(task: Task) -> bool:
    """Return whether a desired task is pending with an error."""
    return is_desired(task) and task.status.state == TaskState.PENDING and bool(task.status.err)


def explain_pending(tasks: Sequence[Task], tables: Tables) -> UnmetRequirement | None:
    """Explain the newest unschedulable task.

    Return None if there is none, or for other causes. Checks each constraint, then their
    combination, then the nodes' availability and resources.
    """
    task = max(filter(is_unschedulable, tasks), key=lambda task: task.first_version, default=None)
    if task is None:
        return None
    rules = get_placement(task.spec).Constraints or ()
    nodes = tables.all(Node)
    for rule in rules:
        if not any(constraints.is_node_allowed([rule], node) for node in nodes):
            return _explain_constraint(rule, task.service_name)
    allowed = [node for node in nodes if constraints.is_node_allowed(rules, node)]
    if rules and not allowed:
        command = make_command("service update --constraint-rm", rules[-1], task.service_name)
        cause = f"no node meets all of the constraints {', '.join(rules)}"
        return UnmetRequirement(cause, Advice("Remove a constraint", command))
    if task.node_id:  # a global service's task
        allowed = [node for node in allowed if node.id == task.node_id]
    if available := list(filter(is_available, allowed)):
        return _explain_resources(task, [_measure_free(node, tables) for node in available])
    return _explain_unavailable(allowed, rules) if allowed else None


def _explain_constraint(rule: str, service: str) -> UnmetRequirement:
    """Advise adding the node label that the rule requires, or else removing the constraint."""
    [constraint] = constraints.parse([rule])
    if constraint.is_equality and constraint.key.casefold().startswith(constraints.NODE_LABELS):
        label = f"{constraint.key[len(constraints.NODE_LABELS) :]}={constraint.value}"
        fix = Advice("Label a node", make_command("node update --label-add", label, "NODE"))
        return UnmetRequirement(f"no node has the label {label}", fix)
    command = make_command("service update --constraint-rm", rule, service)
    fix = Advice("Remove the constraint", command)
    return UnmetRequirement(f"no node meets the constraint {rule}", fix)


def _explain_unavailable(nodes: Sequence[Node], rules: Sequence[str]) -> UnmetRequirement:
    """Report that no node is available; advise activating a ready one, or else `node ls`."""
    condition = f" that meets {', '.join(rules)}" if rules else ""
    cause = f"every node{condition} is down, drained or paused"
    for node in nodes:
        if node.status.state == NodeState.READY:
            name = node.description.hostname or node.id
            command = make_command("node update --availability active", name)
            return UnmetRequirement(cause, Advice("Activate a node", command))
    return UnmetRequirement(cause, Advice("The nodes", "sampan node ls"))


def _measure_free(node: Node, tables: Tables) -> ResourceCounts:
    """Return the node's resources minus the reservations of its tasks."""
    free = ResourceCounts.from_spec(node.description.resources)
    for task in filter(is_on_node, tables.list_node_tasks(node.id)):
        free.subtract(ResourceCounts.from_task(task))
    return free


def _explain_resources(task: Task, free: Sequence[ResourceCounts]) -> UnmetRequirement | None:
    """Name the first of memory, CPUs and generic resources that no node has enough of, or None."""

    def explain(reserved: str, max_free: str, flag: str, value: str) -> UnmetRequirement:
        cause = (
            f"a task reserves {reserved}, but no eligible node has more than {max_free} unreserved"
        )
        command = make_command("service update", flag, value, task.service_name)
        return UnmetRequirement(cause, Advice("Add a node, or reserve less", command))

    reservation = ResourceCounts.from_task(task)
    memory_bytes = max(0, *(amounts.memory_bytes for amounts in free))
    if reservation.memory_bytes > memory_bytes:
        reserved = f"{format_bytes(reservation.memory_bytes)} of memory"
        return explain(reserved, format_bytes(memory_bytes), "--reserve-memory", "SIZE")
    nano_cpus = max(0, *(amounts.nano_cpus for amounts in free))
    if reservation.nano_cpus > nano_cpus:
        reserved = (
            f"{reservation.nano_cpus / NANOS:g} CPU{'' if reservation.nano_cpus == NANOS else 's'}"
        )
        return explain(reserved, f"{nano_cpus / NANOS:g}", "--reserve-cpu", "CPUS")
    for kind, count in reservation.generic_counts.items():
        max_free = max(0, *(amounts.generic_counts.get(kind, 0) for amounts in free))
        if count > max_free:
            return explain(f"{kind}={count}", str(max_free), "--generic-resource-rm", kind)
    return None

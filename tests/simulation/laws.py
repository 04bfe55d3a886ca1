"""The laws of tasks, checked at every commit."""

from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import Order, get_rollout
from sampan.swarm.states import DESIRED_STATES, NodeState, TaskState
from sampan.swarm.store.interface import StoreAction, StoreCommit
from sampan.swarm.store.tables import SlotKey, Tables, get_slot_key
from sampan.swarm.volume_moves import has_moving_volumes


def breaches(tables: Tables, commit: StoreCommit, lost: set[str]) -> list[str]:
    """`lost` remembers nodes that were down: what shall stop there may outlive its successor."""
    for event in commit.events:
        if isinstance(event.item, Node) and event.item.status.state == NodeState.DOWN:
            lost.add(event.item.id)
    breaches: list[str] = []
    places: set[SlotKey] = set()
    for event in commit.events:
        task = event.item
        old = event.old
        if not isinstance(task, Task):
            continue
        places.add(get_slot_key(task))
        if task.desired_state not in DESIRED_STATES:
            breaches.append(f"{task.id} is desired {task.desired_state.api_name}")
        if event.action == StoreAction.UPDATED and isinstance(old, Task):
            breaches += _changes(old, task)
        if event.action == StoreAction.REMOVED and _is_alive(tables, task):
            breaches.append(f"{task.id} was removed while it runs")
    for place in places:
        breaches += _slot(tables, tables.list_slot_tasks(place), lost)
    return breaches


def _changes(old: Task, new: Task) -> list[str]:
    breaches = []
    if new.status.state < old.status.state:
        breaches.append(
            f"{new.id} went back from {old.status.state.api_name} to {new.status.state.api_name}"
        )
    if new.desired_state < old.desired_state:
        breaches.append(f"{new.id} is desired {new.desired_state.api_name} again")
    for name in ("spec", "spec_version", "service_id", "slot", "job_iteration"):
        if getattr(old, name) != getattr(new, name):
            breaches.append(f"{new.id} got another {name}")
    if old.node_id and new.node_id != old.node_id:
        breaches.append(f"{new.id} moved")
    if new.status.state >= TaskState.ASSIGNED and not new.node_id:
        breaches.append(f"{new.id} is nowhere")
    return breaches


def _slot(tables: Tables, tasks: list[Task], lost: set[str]) -> list[str]:
    if not tasks:
        return []
    spec = tables.find(Service, tasks[0].service_id)
    starts_first = spec is not None and Order.START_FIRST in {
        get_rollout(spec.spec.UpdateConfig).order,
        get_rollout(spec.spec.RollbackConfig).order,
    }
    starts_first = starts_first or any(task.is_relocating for task in tasks)
    hands_over = any(has_moving_volumes(task.spec) for task in tasks)  # one gets ready, one runs
    limit = 2 if starts_first or hands_over else 1
    running = [
        task
        for task in tasks
        if _is_alive(tables, task)
        and (task.desired_state <= TaskState.COMPLETE or task.node_id not in lost)
    ]
    wanted = [
        task
        for task in tasks
        if task.desired_state <= TaskState.COMPLETE and task.status.state != TaskState.COMPLETE
    ]
    breaches = []
    if len(running) > 1 and (hands_over or not starts_first):
        breaches.append(f"{len(running)} tasks run in {get_slot_key(tasks[0])}")
    if len(wanted) > limit:
        breaches.append(f"{len(wanted)} tasks shall run in {get_slot_key(tasks[0])}")
    return breaches


def _is_alive(tables: Tables, task: Task) -> bool:
    """It runs on a node that answers."""
    node = tables.find(Node, task.node_id)
    if node is None or node.status.state == NodeState.DOWN:
        return False
    return task.status.state == TaskState.RUNNING

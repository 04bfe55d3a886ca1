"""Chooses the tasks to move in order to rebalance a service (pure).

A new or recovered node otherwise gets only new tasks. A task moves if the target has at least two
fewer tasks than the source. They are compared at the first level of the placement preferences at
which they differ; the last level is the node.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from sampan.swarm.model import Node, Service, Task
from sampan.swarm.orchestrator.policies import list_spread_labels
from sampan.swarm.orchestrator.tasks import is_serving
from sampan.swarm.scheduler.constraints import get_label_value
from sampan.swarm.scheduler.filters import FilterPipeline
from sampan.swarm.scheduler.nodeset import NodeInfo, NodeSet
from sampan.swarm.store.tables import Tables

SpreadPath = tuple[str, ...]


def choose_moves(service: Service, tables: Tables, nodes: Iterable[Node]) -> Iterator[Task]:
    """Yield the tasks that should move, most useful first.

    `nodes` are the possible targets. Considers only serving tasks that are not moving yet. Each
    choice assumes that the earlier moves were made.
    """
    node_set = NodeSet()
    for node in tables.all(Node):
        node_set.put_node(node, tables.list_node_tasks(node.id))
    tasks = [
        task
        for task in tables.list_service_tasks(service.id)
        if is_serving(task) and not task.is_relocating
    ]
    levels = {node.id: _list_levels(service, node) for node in tables.all(Node)}
    task_counts = Counter(
        prefix for task in tasks for prefix in _list_prefixes(levels.get(task.node_id, ()))
    )
    candidates = [info for node in nodes if (info := node_set.find(node.id)) is not None]
    while (best := _find_best_move(tasks, candidates, levels, task_counts, tables)) is not None:
        task, target = best
        yield task
        tasks.remove(task)
        node_set.drop_task(task)
        node_set.put_task(replace(task, node_id=target))
        task_counts.subtract(_list_prefixes(levels[task.node_id]))
        task_counts.update(_list_prefixes(levels[target]))


def _find_best_move(
    tasks: Iterable[Task],
    candidates: Iterable[NodeInfo],
    levels: Mapping[str, SpreadPath],
    task_counts: Counter[SpreadPath],
    tables: Tables,
) -> tuple[Task, str] | None:
    """Return the most beneficial move as (task, target node id), or None.

    The gain must be at least 2, and the target must pass the task's scheduler filters. Ties prefer
    the fullest source, the emptiest target and the youngest task.
    """
    best: tuple[tuple[int, int, int, int, str], Task, str] | None = None
    for task in tasks:
        source = levels.get(task.node_id)
        if source is None:
            continue
        pipeline = FilterPipeline(task, tables)
        for info in candidates:
            target = levels[info.node.id]
            gain = _compute_gain(source, target, task_counts)
            rank = (gain, task_counts[source], -task_counts[target], task.created_ns, task.id)
            if gain > 1 and (best is None or rank > best[0]) and pipeline.fits(info):
                best = rank, task, info.node.id
    return best and best[1:]


def _list_levels(service: Service, node: Node) -> SpreadPath:
    """Return the node's values of the labels that the service spreads over, then its id."""
    labels = list_spread_labels(service.spec.TaskTemplate)
    return (*(get_label_value(preference, node) for preference in labels), node.id)


def _list_prefixes(levels: SpreadPath) -> Iterator[SpreadPath]:
    """Yield the non-empty prefixes of the path, shortest first."""
    return (levels[: depth + 1] for depth in range(len(levels)))


def _compute_gain(source: SpreadPath, target: SpreadPath, task_counts: Counter[SpreadPath]) -> int:
    """Return how many more tasks `source` has than `target` at the first level that differs."""
    for source_prefix, target_prefix in zip(
        _list_prefixes(source), _list_prefixes(target), strict=True
    ):
        if source_prefix != target_prefix:
            return task_counts[source_prefix] - task_counts[target_prefix]
    return 0

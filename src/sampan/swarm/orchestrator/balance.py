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

Levels = tuple[str, ...]


def choose_moves(service: Service, tables: Tables, nodes: Iterable[Node]) -> Iterator[Task]:
    """Yield the tasks that should move, most useful first. `nodes` are the possible targets."""
    there = NodeSet()
    for node in tables.all(Node):
        there.put_node(node, tables.tasks_on(node.id))
    tasks = [task for task in tables.tasks_of(service.id) if is_serving(task) and not task.moves]
    levels = {node.id: _list_levels(service, node) for node in tables.all(Node)}
    count = Counter(part for task in tasks for part in _list_prefixes(levels.get(task.node_id, ())))
    free = [info for node in nodes if (info := there.find(node.id)) is not None]
    while (best := _find_best(tasks, free, levels, count, tables)) is not None:
        task, target = best
        yield task
        tasks.remove(task)
        there.drop_task(task)
        there.put_task(replace(task, node_id=target))
        count.subtract(_list_prefixes(levels[task.node_id]))
        count.update(_list_prefixes(levels[target]))


def _find_best(
    tasks: Iterable[Task],
    free: Iterable[NodeInfo],
    levels: Mapping[str, Levels],
    count: Counter[Levels],
    tables: Tables,
) -> tuple[Task, str] | None:
    """Return the most beneficial move as (task, target node id), or None.

    Ties prefer the fullest source, the emptiest target and the youngest task.
    """
    best: tuple[tuple[int, int, int, int, str], Task, str] | None = None
    for task in tasks:
        source = levels.get(task.node_id)
        if source is None:
            continue
        pipeline = FilterPipeline(task, tables)
        for info in free:
            target = levels[info.node.id]
            gain = _compute_gain(source, target, count)
            rank = (gain, count[source], -count[target], task.created_ns, task.id)
            if gain > 1 and (best is None or rank > best[0]) and pipeline.fits(info):
                best = rank, task, info.node.id
    return best and best[1:]


def _list_levels(service: Service, node: Node) -> Levels:
    """Return the node's values of the labels that the service spreads over, then its id."""
    over = list_spread_labels(service.spec.TaskTemplate)
    return (*(get_label_value(preference, node) for preference in over), node.id)


def _list_prefixes(levels: Levels) -> Iterator[Levels]:
    return (levels[: depth + 1] for depth in range(len(levels)))


def _compute_gain(source: Levels, target: Levels, count: Counter[Levels]) -> int:
    """Return how many more tasks `source` has than `target` at the first level that differs."""
    for source_prefix, other in zip(_list_prefixes(source), _list_prefixes(target), strict=True):
        if source_prefix != other:
            return count[source_prefix] - count[other]
    return 0

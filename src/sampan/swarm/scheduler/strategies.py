"""Chooses the best eligible node for each task, updating the ranking after each placement.

    LeastLoadedPicker  fewest tasks of the service, then fewest tasks (often failing nodes last)
    SpreadTree         first the label value with the fewest tasks of the service, level by level

Neither strategy rescans all nodes. A node that does not fit is dropped, because the tasks in a
batch are identical and placements only consume resources.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Protocol

from sampan.swarm.scheduler.constraints import get_label_value
from sampan.swarm.scheduler.nodeset import NodeInfo, NodeSet, ServiceVersion

NodePredicate = Callable[[NodeInfo], bool]
Rank = tuple[int, int, int, str]  # penalty, tasks of the service, tasks, id


class NodePicker(Protocol):
    def pick(self, fits: NodePredicate) -> NodeInfo | None:
        """Return the best node that fits, or None. The caller must assign a task to it."""
        ...


class _Heap:
    """Nodes ordered by rank. A chosen node is reinserted with one more task."""

    def __init__(self, infos: Iterable[NodeInfo], version: ServiceVersion, now_ns: int) -> None:
        self._version = version
        self._now_ns = now_ns
        self._entries = [(self._rank(info), info) for info in infos]
        heapq.heapify(self._entries)

    def pick(self, fits: NodePredicate) -> NodeInfo | None:
        """Return the best node that fits, re-ranked with one more task; drop unfit nodes."""
        while self._entries:
            info = self._entries[0][1]
            if fits(info):
                heapq.heapreplace(self._entries, (self._rank(info, 1), info))
                return info
            heapq.heappop(self._entries)
        return None

    def add_picked(self, info: NodeInfo) -> None:
        """Add a node that was just chosen, ranked with one more task."""
        heapq.heappush(self._entries, (self._rank(info, 1), info))

    def _rank(self, info: NodeInfo, extra: int = 0) -> Rank:
        """Return the node's sort key: failures, the service's tasks, all tasks (plus `extra`)."""
        penalty = info.compute_penalty(self._version, self._now_ns)
        service_tasks = info.by_service[self._version[0]]
        return penalty, service_tasks + extra, info.active_count + extra, info.node.id


class LeastLoadedPicker:
    """Chooses by load. Nodes without tasks of the service come first, least loaded first."""

    def __init__(self, nodes: NodeSet, version: ServiceVersion, now_ns: int) -> None:
        seen = nodes.map_nodes_used_by(version)
        self._heap = _Heap(seen.values(), version, now_ns)
        self._unused_nodes = self._list_unused(nodes, set(seen))

    def pick(self, fits: NodePredicate) -> NodeInfo | None:
        """Choose the node for one more task among those that fit, or return None."""
        for info in self._unused_nodes:
            if fits(info):
                self._heap.add_picked(info)
                return info
        return self._heap.pick(fits)

    def _list_unused(self, nodes: NodeSet, seen: set[str]) -> Iterator[NodeInfo]:
        """Yield nodes outside `seen`, least loaded first, adding each to `seen`."""
        for load in nodes.list_loads():
            for info in nodes.list_at_load(load):
                if info.node.id not in seen:
                    seen.add(info.node.id)  # it may reappear at a higher load
                    yield info


class SpreadTree:
    """A tree over label values; its leaves are nodes."""

    def __init__(
        self,
        infos: Sequence[NodeInfo],
        descriptors: Sequence[str],
        version: ServiceVersion,
        now_ns: int,
    ) -> None:
        self.count = sum(info.by_service[version[0]] for info in infos)
        self._leaf: _Heap | None = None
        self._branches: list[tuple[int, str, SpreadTree]] = []
        if not descriptors:
            self._leaf = _Heap(infos, version, now_ns)
            return
        by_value: dict[str, list[NodeInfo]] = {}
        for info in infos:
            by_value.setdefault(get_label_value(descriptors[0], info.node), []).append(info)
        for value, members in by_value.items():
            branch = SpreadTree(members, descriptors[1:], version, now_ns)
            self._branches.append((branch.count, value, branch))
        heapq.heapify(self._branches)

    def pick(self, fits: NodePredicate) -> NodeInfo | None:
        """Choose a fitting node from the branch with the fewest tasks, or return None."""
        info = self._leaf.pick(fits) if self._leaf else self._pick_from_branch(fits)
        if info is not None:
            self.count += 1
        return info

    def _pick_from_branch(self, fits: NodePredicate) -> NodeInfo | None:
        """Pick from the branch with the fewest tasks, or return None; drop exhausted branches."""
        while self._branches:
            _, value, branch = self._branches[0]
            info = branch.pick(fits)
            if info is not None:
                heapq.heapreplace(self._branches, (branch.count, value, branch))
                return info
            heapq.heappop(self._branches)
        return None


def make_node_picker(
    nodes: NodeSet, descriptors: Sequence[str], version: ServiceVersion, now_ns: int
) -> NodePicker:
    """Return a picker that spreads over the labels in `descriptors`, or else picks by load."""
    if descriptors:
        return SpreadTree(list(nodes.all()), descriptors, version, now_ns)
    return LeastLoadedPicker(nodes, version, now_ns)

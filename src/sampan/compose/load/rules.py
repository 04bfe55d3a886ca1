"""Rules for tree nodes, selected by path patterns such as `services.*.ports.*.target`.

A star stands for any one key or list index. Patterns of one table don't overlap: where one has a
star, no other has a key. A walk can skip the branches that have no rules.
The rules for services also hold for jobs and `pre_start` hooks.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Generic, TypeVar

from sampan.compose.load.errors import KeyPath
from sampan.lib.go.gofloat import format_float

T = TypeVar("T")


class _Node(Generic[T]):
    __slots__ = ("below", "rule")

    def __init__(self) -> None:
        self.rule: T | None = None
        self.below: dict[str, _Node[T]] = {}


class PathRules(Generic[T]):
    """A table of rules by path pattern, stored as a trie."""

    def __init__(self, patterns: Mapping[str, T]) -> None:
        self._root: _Node[T] = _Node()
        for pattern, rule in patterns.items():
            node = self._root
            for part in pattern.split("."):
                node = node.below.setdefault(part, _Node())
                assert not node.below or "*" not in node.below or len(node.below) == 1
            node.rule = rule
        if services := self._root.below.get("services"):
            self._root.below["jobs"] = services.below["*"].below["pre_start"] = services

    def find(self, path: KeyPath) -> T | None:
        """Return the rule whose pattern matches this path of keys, or None."""
        return self.lookup(path)[0]

    def walk(self, value: Any, path: KeyPath = ()) -> Iterator[tuple[T, Any, Any, KeyPath]]:
        """Yield (rule, parent, key, path) for each matching node, without descending into it."""
        for key, text, child in list_children(value):
            rule, has_nested_rules = self.lookup((*path, text))
            if rule is not None:
                yield rule, value, key, (*path, text)
            elif has_nested_rules:
                yield from self.walk(child, (*path, text))

    def lookup(self, path: KeyPath) -> tuple[T | None, bool]:
        """Return the rule at a path, or None, and whether there are rules below it."""
        node = self._root
        for key in path:
            children = node.below
            child = children.get(key) or children.get("*")
            if child is None:
                return None, False
            node = child
        return node.rule, bool(node.below)


def list_children(value: Any) -> Iterator[tuple[Any, str, Any]]:
    """Yield (key or index, its text, child) for a dict or list, and nothing for a scalar."""
    if isinstance(value, dict):
        for key, child in list(value.items()):
            yield key, key, child
    elif isinstance(value, list):
        for index, child in enumerate(value):
            yield index, str(index), child


def format_scalar(value: Any) -> str:
    """Format a scalar as Go prints it."""
    if isinstance(value, str):
        return value
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_float(value)
    return str(value)

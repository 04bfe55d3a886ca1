"""Compose's YAML: text -> plain dicts, lists and scalars, with the line of every key.

Scalars follow YAML 1.2's core schema as Docker Compose reads it: `yes`, `on` and `22:22` are
strings; `0o17` and `017` are octal numbers. Mapping keys must be unique strings. Anchors and merge
keys (`<<`) are resolved. The tags `!reset` (remove the value) and `!override` (do not merge) are
reported as paths. Alias expansion is limited in size.

PyYAML (with libyaml if available) only parses the text into nodes. Its resolver and constructor
implement YAML 1.1, and are not used.
"""

import base64
import binascii
import importlib
import re
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import yaml
from yaml.composer import Composer
from yaml.parser import Parser
from yaml.reader import Reader
from yaml.scanner import Scanner

from sampan.compose.load.errors import BadSyntax, KeyPath, join_path
from sampan.compose.load.template import MAX_EXPANSION_BYTES, count_bytes

MAX_NODES = 500_000
MAX_DEPTH = 200
_NULLS = frozenset(("", "~", "null", "Null", "NULL"))
_BOOLS = {text: text[0] in "tT" for text in ("true", "True", "TRUE", "false", "False", "FALSE")}
_INT = re.compile(r"^[-+]?(?:0b[01_]+|0o?[0-7_]+|0x[0-9a-fA-F_]+|[1-9][0-9_]*|0)$")
_FLOAT = re.compile(r"^[-+]?(?:\.[0-9]+|[0-9]+(?:\.[0-9]*)?)(?:[eE][-+]?[0-9]+)?$")
_SPECIAL_FLOATS = {".inf": "inf", "+.inf": "inf", "-.inf": "-inf", ".nan": "nan"}
_TAG_PREFIX = "tag:yaml.org,2002:"


def _find_libyaml() -> Any:
    """Return libyaml's parser class, or None if PyYAML was built without it."""
    with suppress(ImportError):
        return importlib.import_module("yaml.cyaml").CParser
    return None


class _PythonParser(Reader, Scanner, Parser, Composer):  # type: ignore[misc]  # PyYAML has no types
    """PyYAML's own parser, for installations without libyaml."""

    def __init__(self, text: str) -> None:
        Reader.__init__(self, text)
        Scanner.__init__(self)
        Parser.__init__(self)
        Composer.__init__(self)


class _UntaggedComposer(_find_libyaml() or _PythonParser):  # type: ignore[misc]  # PyYAML has no types
    """A composer of nodes whose tag is empty unless the document gives one."""

    def resolve(self, kind: object, value: object, implicit: object) -> str:
        """Return "" as the tag of every untagged YAML node, instead of guessing its type."""
        return ""

    def descend_resolver(self, node: object, index: object) -> None:
        """Do nothing: PyYAML calls this hook for path resolvers, which aren't used."""

    def ascend_resolver(self) -> None:
        """Do nothing: PyYAML calls this hook for path resolvers, which aren't used."""


class _RedefiningComposer(Composer):  # type: ignore[misc]  # PyYAML has no types
    """A composer that lets a text define an anchor again; the latest definition counts.

    YAML 1.2 allows that, but PyYAML rejects it. It is slower than `_UntaggedComposer`, whose
    anchors can't be reached.
    """

    def __init__(self, text: str) -> None:
        super().__init__()
        events = _UntaggedComposer(text)
        self.check_event = events.check_event
        self.get_event = events.get_event
        self.peek_event = events.peek_event
        self.resolve = events.resolve
        self.descend_resolver = events.descend_resolver
        self.ascend_resolver = events.ascend_resolver

    def compose_node(self, parent: object, index: object) -> Any:
        """Compose the next YAML node, letting its anchor replace an earlier definition."""
        event = self.peek_event()
        if not isinstance(event, yaml.AliasEvent):
            self.anchors.pop(event.anchor, None)
        elif event.anchor not in self.anchors:
            problem = f"unknown anchor '{event.anchor}' referenced"
            raise yaml.composer.ComposerError(None, None, problem, event.start_mark)
        return super().compose_node(parent, index)


class YamlDocument:
    """One YAML document of a file. `resets` lists the paths tagged `!reset` or `!override`."""

    def __init__(self, file: str) -> None:
        self.file = file
        self.tree: Any = None
        self.lines_by_path: dict[KeyPath, int] = {}
        self.resets: list[KeyPath] = []


def read_documents(text: str, file: str) -> Iterator[YamlDocument]:
    """Yield the documents of `text`. Raises BadSyntax, also if aliases expand too far."""
    try:
        try:
            nodes = list(_read_nodes(_UntaggedComposer(text)))
        except yaml.composer.ComposerError:
            nodes = list(_read_nodes(_RedefiningComposer(text)))
    except yaml.MarkedYAMLError as error:
        mark = error.problem_mark or error.context_mark
        problem = error.problem or error.context or "not YAML"
        if problem.startswith(("did not find", "could not find")) and error.context:
            problem = f"{problem} ({error.context})"
        raise BadSyntax(
            file, mark.line + 1 if mark else 1, problem, mark.column + 1 if mark else 0
        ) from error
    except yaml.YAMLError as error:
        raise BadSyntax(file, 1, str(error).splitlines()[0]) from error
    sizes: dict[int, tuple[int, int]] = {}
    total_nodes = 0
    total_bytes = 0
    for node in nodes:
        node_count, size_bytes = _measure_expanded(node, sizes, 0)
        total_nodes += node_count
        total_bytes += size_bytes
        if total_nodes > MAX_NODES or total_bytes > MAX_EXPANSION_BYTES:
            limits = f"the limits are {MAX_NODES:,} values and {MAX_EXPANSION_BYTES >> 20} MB"
            problem = f"document contains excessive aliasing: {limits}"
            raise BadSyntax(file, node.start_mark.line + 1, problem)
        document = YamlDocument(file)
        builder = _Builder(document)
        tree = builder.build(node, ())
        document.tree = None if tree is _REMOVED else tree
        yield document


def _read_nodes(parser: Any) -> Iterator[Any]:
    """Yield the root node of each YAML document, then dispose of the parser."""
    try:
        while parser.check_node():
            yield parser.get_node()
    finally:
        if hasattr(parser, "dispose"):
            parser.dispose()


def _measure_expanded(node: Any, sizes: dict[int, tuple[int, int]], depth: int) -> tuple[int, int]:
    """Return the node's values and bytes once its aliases are expanded, without expanding them.

    `sizes` collects the results by node id. Cycles and too deep nesting are left to `_Builder`.
    """
    if node.tag == "!reset" or depth > 2 * MAX_DEPTH:
        return 1, 0
    if isinstance(node, yaml.ScalarNode):
        return 1, count_bytes(node.value)
    if id(node) not in sizes:
        sizes[id(node)] = (1, 0)
        node_count = 1
        size_bytes = 0
        for item in node.value:
            key, child = item if isinstance(item, tuple) else (None, item)
            child_count, child_bytes = _measure_expanded(child, sizes, depth + 1)
            node_count += child_count
            size_bytes += child_bytes
            if isinstance(key, yaml.ScalarNode):
                size_bytes += count_bytes(key.value)
            if node_count > MAX_NODES or size_bytes > MAX_EXPANSION_BYTES:
                break
        sizes[id(node)] = (node_count, size_bytes)
    return sizes[id(node)]


_REMOVED = object()


class _Builder:
    def __init__(self, document: YamlDocument) -> None:
        self._document = document
        self._ancestors: set[int] = set()

    def _make_error(self, node: Any, problem: str) -> BadSyntax:
        """Build, but don't raise, a syntax error at the YAML node's line."""
        return BadSyntax(self._document.file, node.start_mark.line + 1, problem)

    def build(self, node: Any, path: KeyPath) -> Any:
        """Convert a YAML node to plain values, recording `!reset` and `!override` paths.

        Returns _REMOVED for `!reset`. Raises BadSyntax, also for a cycle or nesting beyond
        MAX_DEPTH.
        """
        if node.tag == "!reset":
            self._document.resets.append(path)
            return _REMOVED
        if node.tag == "!override":
            self._document.resets.append(path)
        if isinstance(node, yaml.ScalarNode):
            return self._build_scalar(node)
        if id(node) in self._ancestors:
            raise self._make_error(node, f"anchor at {join_path(path)} contains itself")
        if len(self._ancestors) > MAX_DEPTH:
            raise self._make_error(node, f"values are nested or merged more than {MAX_DEPTH} deep")
        self._ancestors.add(id(node))
        try:
            if isinstance(node, yaml.SequenceNode):
                return self._build_sequence(node, path)
            return self._build_mapping(node, path)
        finally:
            self._ancestors.discard(id(node))

    def _build_sequence(self, node: Any, path: KeyPath) -> list[Any]:
        """Convert a YAML sequence to a list without `!reset` items, recording each item's line."""
        sequence = []
        for index, item in enumerate(node.value):
            item_path = (*path, str(index))
            self._document.lines_by_path.setdefault(item_path, item.start_mark.line + 1)
            value = self.build(item, item_path)
            if value is not _REMOVED:
                sequence.append(value)
        return sequence

    def _build_mapping(self, node: Any, path: KeyPath) -> dict[str, Any]:
        """Convert a YAML mapping to a dict without `!reset` values, recording each key's line.

        Applies `<<` merges. Raises BadSyntax for a duplicate key.
        """
        mapping: dict[str, Any] = {}
        lines: dict[str, int] = {}
        merges = []
        for key_node, value_node in node.value:
            line = key_node.start_mark.line + 1
            if (
                key_node.tag in {"", _TAG_PREFIX + "merge"}
                and getattr(key_node, "value", "") == "<<"
            ):
                merges.append(value_node)
                continue
            key = self._build_key(key_node, path)
            if key in lines:
                raise self._make_error(
                    key_node, f'mapping key "{key}" already defined at line {lines[key]}'
                )
            lines[key] = line
            self._document.lines_by_path.setdefault((*path, key), line)
            value = self.build(value_node, (*path, key))
            if value is not _REMOVED:
                mapping[key] = value
        for merge in merges:
            self._merge(merge, path, mapping, lines)
        return mapping

    def _merge(
        self, node: Any, path: KeyPath, target: dict[str, Any], lines: dict[str, int]
    ) -> None:
        """Add the keys of a `<<` value that the mapping doesn't have; the first source wins.

        Raises BadSyntax unless the value is a mapping or a sequence of mappings.
        """
        sources = node.value if isinstance(node, yaml.SequenceNode) else [node]
        for source in sources:
            if not isinstance(source, yaml.MappingNode):
                raise self._make_error(
                    node, "map merge requires map or sequence of maps as the value"
                )
            for key, value in self.build(source, path).items():
                if key not in lines:
                    target.setdefault(key, value)

    def _build_key(self, node: Any, path: KeyPath) -> str:
        """Convert a YAML mapping's key; raise BadSyntax unless it is a string."""
        if not isinstance(node, yaml.ScalarNode):
            raise self._make_error(node, f"invalid map key in {join_path(path) or 'the top level'}")
        value = self._build_scalar(node)
        if not isinstance(value, str):
            location = f"in {join_path(path)}" if path else "at top level"
            raise self._make_error(node, f"non-string key {location}: {node.value}")
        return value

    def _build_scalar(self, node: Any) -> Any:
        """Convert a YAML scalar to a Python value, according to its tag and quoting.

        A custom tag yields the text. Raises BadSyntax if the text doesn't fit a standard `!!` tag.
        """
        text: str = node.value
        if node.tag in {"", "!override"}:
            return parse_plain_scalar(text) if node.style in {None, ""} else text
        if node.tag.startswith(_TAG_PREFIX):
            kind = node.tag[len(_TAG_PREFIX) :]
            value = parse_plain_scalar(text)
            if kind == "str":
                return text
            if kind == "binary":
                return self._decode_binary(node)
            if kind == "float" and isinstance(value, int) and not isinstance(value, bool):
                return float(value)
            if {"int": int, "float": float, "bool": bool, "null": type(None)}.get(kind) is type(
                value
            ):
                return value
            raise self._make_error(node, f"cannot decode `{text}` as a !!{kind}")
        return text

    def _decode_binary(self, node: Any) -> str:
        """Decode a `!!binary` scalar to text with surrogate escapes. Raises BadSyntax."""
        try:
            content = base64.b64decode(node.value, validate=False)
            return content.decode("utf-8", "surrogateescape")
        except binascii.Error as error:
            raise self._make_error(node, "!!binary value contains invalid base64 data") from error


def parse_plain_scalar(text: str) -> str | int | float | bool | None:
    """Return the null, boolean, number or text that an unquoted scalar means."""
    if text in _NULLS:
        return None
    if text in _BOOLS:
        return _BOOLS[text]
    if text[0] in "+-.0123456789":
        if _INT.match(text):
            return _parse_integer(text)
        if _FLOAT.match(text):
            return float(text)
        special = _SPECIAL_FLOATS.get(text.lower())
        if special:
            return float(special)
    return text


def _parse_integer(text: str) -> int | str:
    """Parse a YAML integer, a leading 0 meaning octal; return the text if invalid."""
    digits = text.replace("_", "")
    sign = -1 if digits.startswith("-") else 1
    digits = digits.lstrip("+-")
    try:
        if re.fullmatch(r"0[0-7]+", digits):
            return sign * int(digits, 8)
        return sign * int(digits, 0)
    except ValueError:
        return text

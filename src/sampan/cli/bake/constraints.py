"""Type constraints in bake files, such as `list(string)`."""

from __future__ import annotations

from sampan.cli.bake.expressions import Expression
from sampan.cli.bake.values import (
    BadHcl,
    to_boolean,
    to_list,
    to_number,
    to_object,
    to_set,
    to_text,
)
from sampan.cli.hints import Any, Callable, Mapping, Sequence

Convert = Callable[[object], Any]


class Kinds:
    """The scope of type expressions such as `list(string)`, which evaluate to converters."""

    def find(self, name: str) -> object:
        """Return the converter of a simple type. Raises BadHcl."""
        if name not in _SIMPLE:
            raise BadHcl(f"unknown type {name!r}")
        return _SIMPLE[name]

    def call(self, name: str, arguments: Sequence[Expression]) -> object:
        """Return the converter of a list, set, map, tuple or object type. Raises BadHcl."""
        inner: Any = arguments[0](self) if len(arguments) == 1 else None
        if name in {"list", "set"} and callable(inner):
            order = to_set if name == "set" else list
            return _pass_null(lambda value: order(inner(item) for item in to_list(value)))
        if name == "map" and callable(inner):
            return _pass_null(lambda value: {k: inner(v) for k, v in to_object(value).items()})
        if name == "tuple" and isinstance(inner, list):
            return _pass_null(lambda value: _convert_each(inner, to_list(value)))
        if name == "object" and isinstance(inner, dict):
            return _pass_null(lambda value: _convert_members(inner, to_object(value)))
        raise BadHcl(f"{name} is not a valid or supported type")

    def extend(self, _names: Mapping[str, object]) -> Kinds:
        """Return this scope unchanged, because type expressions have no local names."""
        return self


def _convert_each(kinds: list[Convert], values: list[object]) -> list[object]:
    """Convert each value with the converter at its position; the lengths must match."""
    if len(kinds) != len(values):
        raise BadHcl(f"{len(kinds)} elements are required")
    return [kind(value) for kind, value in zip(kinds, values, strict=True)]


def _convert_members(kinds: dict[str, Convert], values: dict[str, object]) -> dict[str, object]:
    """Convert the members that have a converter and drop the others; all are required."""
    if missing := kinds.keys() - values.keys():
        raise BadHcl(f"attribute {min(missing)!r} is required")
    return {name: kind(values[name]) for name, kind in kinds.items()}


def _pass_null(convert: Convert) -> Convert:
    """Wrap a converter so that None passes through unconverted."""
    return lambda value: None if value is None else convert(value)


_SIMPLE: dict[str, Convert] = {
    "string": _pass_null(to_text),
    "number": _pass_null(to_number),
    "bool": _pass_null(to_boolean),
    "any": lambda value: value,
}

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
from sampan.cli.type_hints import Any, Callable, Mapping, Sequence

Converter = Callable[[object], Any]


class TypeScope:
    """The scope of type expressions such as `list(string)`, which evaluate to converters."""

    def resolve(self, name: str) -> object:
        """Return the converter of a simple type. Raises BadHcl."""
        if name not in _PRIMITIVE_TYPES:
            raise BadHcl(f"unknown type {name!r}")
        return _PRIMITIVE_TYPES[name]

    def call(self, name: str, arguments: Sequence[Expression]) -> object:
        """Return the converter of a list, set, map, tuple or object type. Raises BadHcl."""
        inner: Any = arguments[0](self) if len(arguments) == 1 else None
        if name in {"list", "set"} and callable(inner):
            collect = to_set if name == "set" else list
            return _make_nullable(lambda value: collect(inner(item) for item in to_list(value)))
        if name == "map" and callable(inner):
            return _make_nullable(lambda value: {k: inner(v) for k, v in to_object(value).items()})
        if name == "tuple" and isinstance(inner, list):
            return _make_nullable(lambda value: _convert_tuple(inner, to_list(value)))
        if name == "object" and isinstance(inner, dict):
            return _make_nullable(lambda value: _convert_object(inner, to_object(value)))
        raise BadHcl(f"{name} is not a valid or supported type")

    def extend(self, _names: Mapping[str, object]) -> TypeScope:
        """Return this scope unchanged, because type expressions have no local names."""
        return self


def _convert_tuple(converters: list[Converter], values: list[object]) -> list[object]:
    """Convert each value with the converter at its position; the lengths must match."""
    if len(converters) != len(values):
        raise BadHcl(f"{len(converters)} elements are required")
    return [convert(value) for convert, value in zip(converters, values, strict=True)]


def _convert_object(
    converters: dict[str, Converter], values: dict[str, object]
) -> dict[str, object]:
    """Convert the members that have a converter and drop the others; all are required."""
    if missing := converters.keys() - values.keys():
        raise BadHcl(f"attribute {min(missing)!r} is required")
    return {name: convert(values[name]) for name, convert in converters.items()}


def _make_nullable(convert: Converter) -> Converter:
    """Wrap a converter so that None passes through unconverted."""
    return lambda value: None if value is None else convert(value)


_PRIMITIVE_TYPES: dict[str, Converter] = {
    "string": _make_nullable(to_text),
    "number": _make_nullable(to_number),
    "bool": _make_nullable(to_boolean),
    "any": lambda value: value,
}

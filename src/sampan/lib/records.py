"""Lightweight records that are fast to define, to keep CLI startup time low.

    class Port(LightRecord, frozen=True, kw_only=True):
        target: int
        protocol: str = "tcp"

The semantics are those of `dataclasses` (fields in order, inherited ones first, equality by value,
no assignment where `frozen`), and type checkers treat them as such. `dataclasses` itself compiles
methods for each class and loads `inspect`, `msgspec` loads half the standard library: either
exceeds the time budget of a whole Compose command. The engine and the hub, which decode JSON into
types and start once, use `msgspec`. Defaults are shared by all instances, so they must not be
changed in place.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, ClassVar, TypeVar, dataclass_transform

T = TypeVar("T", bound="LightRecord")
TYPE_CHECKING = False


@dataclass_transform()
class LightRecord:
    """The base class of records. A subclass may give the keywords `frozen` and `kw_only`."""

    __fields__: ClassVar[tuple[str, ...]] = ()
    __defaults__: ClassVar[Mapping[str, Any]] = {}
    __required__: ClassVar[frozenset[str]] = frozenset()
    __kw_only__: ClassVar[bool] = False
    __frozen__: ClassVar[bool] = False

    def __init_subclass__(cls, *, frozen: bool = False, kw_only: bool = False) -> None:
        # Not inherited; inspect.get_annotations would load ast, dis.
        own_fields = cls.__annotations__
        cls.__fields__ = tuple(dict.fromkeys((*cls.__fields__, *own_fields)))
        own_defaults = {name: cls.__dict__[name] for name in own_fields if name in cls.__dict__}
        cls.__defaults__ = {**cls.__defaults__, **own_defaults}
        cls.__required__ = frozenset(cls.__fields__) - cls.__defaults__.keys()
        cls.__kw_only__ = kw_only
        cls.__frozen__ = frozen

    if not TYPE_CHECKING:  # type checkers synthesize these methods from the fields

        def __init__(self, *values: object, **keywords: object) -> None:
            cls = type(self)
            attributes = self.__dict__
            attributes.update(cls.__defaults__)
            if values:
                keywords = _bind_arguments(cls, values, keywords)
            attributes.update(keywords)
            if len(attributes) != len(cls.__fields__) or not cls.__required__ <= keywords.keys():
                raise TypeError(_describe_mismatch(cls, keywords))

        def __setattr__(self, name: str, value: object) -> None:
            if self.__frozen__ or name not in self.__fields__:
                raise AttributeError(f"{type(self).__name__}.{name} can't be assigned")
            self.__dict__[name] = value

        def __eq__(self, other: object) -> bool:
            return type(other) is type(self) and self.__dict__ == other.__dict__

        def __hash__(self) -> int:
            return hash(tuple(self.__dict__[name] for name in self.__fields__))

    def __repr__(self) -> str:
        inner = ", ".join(f"{name}={self.__dict__[name]!r}" for name in self.__fields__)
        return f"{type(self).__name__}({inner})"


def _bind_arguments(
    cls: type[LightRecord], values: tuple[object, ...], keywords: dict[str, object]
) -> dict[str, object]:
    """Merge positional `values`, keyed by the record's field names, with `keywords`.

    Raises TypeError for too many values, a field given twice, or a `kw_only` record.
    """
    names = cls.__fields__[: len(values)]
    if len(values) > len(names) or cls.__kw_only__ or not keywords.keys().isdisjoint(names):
        raise TypeError(f"{cls.__name__} doesn't take {len(values)} positional values here")
    return {**dict(zip(names, values, strict=True)), **keywords}


def _describe_mismatch(cls: type[LightRecord], arguments: Mapping[str, object]) -> str:
    missing = sorted(cls.__required__ - arguments.keys())
    unknown = sorted(arguments.keys() - set(cls.__fields__))
    return f"{cls.__name__}: missing fields {missing}, unknown fields {unknown}"


def replace(record: T, **changes: object) -> T:
    """Return a copy of the record with some fields changed."""
    return type(record)(**{**record.__dict__, **changes})


def list_field_defaults(kind: type[LightRecord]) -> list[tuple[str, Any]]:
    """Return the fields' names in order, each with its default, or None if it has none."""
    return [(name, kind.__defaults__.get(name)) for name in kind.__fields__]

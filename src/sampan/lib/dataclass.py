"""`dataclasses` for programs that define hundreds of records at their start.

    from sampan.lib.dataclass import dataclass

    @dataclass(frozen=True, slots=True)
    class Port:
        number: int
        protocol: str = "tcp"

Type checkers see the standard library's names. That writes six methods for each class as source
text and compiles them; here `msgspec` makes the class, whose methods are there already, in a
fortieth of the time. Equality, order, hashes, texts and `match` are the same. `init=False` of a
field is left to type checkers, `asdict` keeps records within records, and `compare=False` isn't
there, nor are ABCs and protocols as bases. A record that inherits from another has its options
too, whatever its own decorator says.

Code that does without `msgspec` (lib/records.py says why) keeps to its own records.
"""

from typing import TYPE_CHECKING

__all__ = ["KW_ONLY", "asdict", "dataclass", "field", "fields", "replace"]

if TYPE_CHECKING:
    from dataclasses import KW_ONLY, asdict, dataclass, field, fields, replace
else:
    from collections.abc import Callable, Mapping
    from types import MappingProxyType
    from typing import Any

    import msgspec
    from msgspec.structs import asdict, replace

    _NOTHING: Mapping[str, Any] = MappingProxyType({})

    class KW_ONLY:  # noqa: N801 - the standard library's name
        """`_: KW_ONLY`: the fields after it are given by name."""

    class _Field:
        """A field with the metadata of its declaration."""

        __slots__ = ("metadata", "name", "plain")

        def __init__(self, plain: Any, metadata: Mapping[str, Any]) -> None:
            self.name = ""
            self.plain = plain
            self.metadata = metadata

    def field(
        *,
        default: Any = msgspec.NODEFAULT,
        default_factory: Any = msgspec.NODEFAULT,
        metadata: Mapping[str, Any] | None = None,
        init: bool = True,
    ) -> Any:
        plain = msgspec.field(default=default, default_factory=default_factory)
        return plain if metadata is None else _Field(plain, metadata)

    def fields(record: Any) -> tuple[_Field, ...]:
        """Return the fields of a record or of its class, in their order."""
        found = []
        for name in record.__struct_fields__:
            one = record.__declared__.get(name) or _Field(None, _NOTHING)
            one.name = name
            found.append(one)
        return tuple(found)

    def dataclass(
        *,
        slots: bool,  # always: for type checkers, and so that nobody looks for a __dict__
        kw_only: bool = False,
        repr: bool = True,  # noqa: A002 - the standard library's name
        **options: bool,  # frozen, eq, order: as msgspec has them
    ) -> Callable[[type], type]:
        def make(plain: type) -> type:
            if isinstance(plain, msgspec.StructMeta):
                return plain  # of a base made here: its class statement has done it all
            members = dict(plain.__dict__)
            for name in ("__dict__", "__weakref__"):
                members.pop(name, None)
            declared = {name: one for name, one in members.items() if isinstance(one, _Field)}
            for name, one in declared.items():
                members[name] = one.plain
            members["__declared__"] = declared
            if not repr:
                members["__repr__"] = object.__repr__
            bases = tuple(base for base in plain.__bases__ if base is not object)
            kinds = members.get("__annotations__", _NOTHING)
            if kinds.get("_") is KW_ONLY:
                names = list(kinds)
                first = names[: names.index("_")]
                ahead = {name: members.pop(name) for name in first if name in members}
                ahead["__annotations__"] = {name: kinds.pop(name) for name in first}
                kinds.pop("_")
                bases = (
                    msgspec.StructMeta(plain.__name__, (*bases, msgspec.Struct), ahead, **options),
                )
                return msgspec.StructMeta(plain.__name__, bases, members, kw_only=True, **options)
            bases = (*bases, msgspec.Struct)
            return msgspec.StructMeta(plain.__name__, bases, members, kw_only=kw_only, **options)

        return make

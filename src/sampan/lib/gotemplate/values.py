"""Template values, with Go's rules for printing and truthiness.

JSON objects stand for Go's maps (plain dicts: a missing key has no value) or structs
(`GoStruct`: a missing key is an error, printed as `{a b}`). `TemplateRow` is a row of a listing,
whose fields are computed on access.
"""

from __future__ import annotations

from sampan.lib.go.gofloat import format_float
from sampan.lib.jsontext import encode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping


class NoValue:
    """The value of a map's missing key."""

    def __bool__(self) -> bool:
        return False


NO_VALUE = NoValue()


class GoStruct(dict[str, object]):
    """A JSON object that is a struct on Go's side; `defaults` holds omitted empty fields."""

    __slots__ = ("defaults",)

    def __init__(
        self, members: Mapping[str, object], defaults: Mapping[str, object] | None = None
    ) -> None:
        super().__init__(members)
        self.defaults = defaults or {}

    def find(self, name: str) -> object:
        """Return a member, or its default if it was omitted. Raises KeyError."""
        return self[name] if name in self else self.defaults[name]


class NilList(list[object]):
    """Go's nil slice: prints as an empty one, is null in JSON."""

    __slots__ = ()


class NilMap(dict[str, object]):
    """Go's nil map: prints as an empty one, is null in JSON."""

    __slots__ = ()


class TemplateRow:
    """One row: `columns` maps a field's name to its heading and a function of the item."""

    __slots__ = ("columns", "item", "type_name")

    def __init__(
        self,
        type_name: str,
        columns: Mapping[str, tuple[object, Callable[..., object]]],
        item: object,
    ) -> None:
        self.type_name = type_name
        self.columns = columns
        self.item = item

    def find(self, name: str) -> object:
        """Compute a field's value. Raises KeyError."""
        return self.columns[name][1](self.item)

    def to_json(self) -> str:
        """Return all fields except callables as JSON, with sorted keys and HTML escaped."""
        fields = {name: self.find(name) for name in self.columns}
        plain = {name: value for name, value in fields.items() if not callable(value)}
        return encode(plain, sort_keys=True, escape_html=True)


def is_true(value: object) -> bool:
    """Return whether Go's templates count the value as true."""
    if isinstance(value, GoStruct | TemplateRow):
        return True
    return bool(value)


def format_go_value(value: object) -> str:
    """Format a value as Go's fmt.Print does."""
    if isinstance(value, str):
        return value
    if value is None:
        return "<nil>"
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, float):
        return format_float(value)
    if isinstance(value, dict | list | tuple):
        return _format_collection(value)
    if isinstance(value, NoValue):
        return "<no value>"
    return value.to_json() if isinstance(value, TemplateRow) else str(value)


def _format_collection(value: dict[str, object] | list[object] | tuple[object, ...]) -> str:
    """Format a struct, map or list as Go prints it: `{a b}`, `map[k:v]` or `[a b]`."""
    if isinstance(value, GoStruct):
        return "{" + " ".join(map(format_go_value, value.values())) + "}"
    if isinstance(value, dict):
        return (
            "map[" + " ".join(f"{key}:{format_go_value(value[key])}" for key in sorted(value)) + "]"
        )
    return "[" + " ".join(map(format_go_value, value)) + "]"


def to_json(value: object) -> str:
    """Encode a value as compact JSON with sorted maps; HTML is escaped only for a row."""
    return value.to_json() if isinstance(value, TemplateRow) else encode(_make_plain(value))


def _make_plain(value: object) -> object:
    """Convert a value to plain JSON data, with maps and rows sorted by key.

    Structs keep their order. Missing values, nil lists and nil maps become None.
    """
    if isinstance(value, NoValue | NilList | NilMap):
        return None
    if isinstance(value, GoStruct):
        return {key: _make_plain(member) for key, member in value.items()}
    if isinstance(value, dict):
        return {key: _make_plain(value[key]) for key in sorted(value)}
    if isinstance(value, list | tuple):
        return [_make_plain(member) for member in value]
    if isinstance(value, TemplateRow):
        return {name: _make_plain(value.find(name)) for name in sorted(value.columns)}
    return value


def get_go_type_name(value: object) -> str:
    """Return Go's name for the value's type, for messages."""
    if isinstance(value, TemplateRow):
        return value.type_name
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, str):
        return "string"
    if isinstance(value, int):
        return "int"
    if isinstance(value, float):
        return "float64"
    if isinstance(value, dict):
        return "map[string]interface {}"
    if isinstance(value, list | tuple):
        return "[]interface {}"
    return "interface {}"

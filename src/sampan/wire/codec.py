"""JSON decoding and encoding with Go's semantics.

Decoding ignores unknown fields. Field names are case-insensitive unless two spellings are present
(docker-py sends `detachKeys`). `null` means the field's zero value. A single string is accepted for
a list of strings (Go's strslice).

Encoding omits `OMITEMPTY` fields that are empty and `OMITNONE` fields that are None. Map keys are
sorted, and HTML characters are not escaped.
"""

import types
from collections.abc import Callable, Container
from functools import cache, partial
from typing import Annotated, Any, ClassVar, TypeVar, Union, get_args, get_origin

import msgspec

from sampan.errors import InvalidArgument
from sampan.wire.json_errors import TRAILING_DATA_CONTEXT, find_syntax_error, format_type_error

T = TypeVar("T")

Count = Annotated[int, msgspec.Meta(ge=0)]  # Go's uint
_INT64 = range(-(2**63), 2**63)
_SCALAR_TYPES = frozenset({str, int, bool, type(None)})


class AllFields:
    """A value for OMITEMPTY or OMITNONE that contains every field not in `excluding`."""

    def __init__(self, *, excluding: Container[str] = ()) -> None:
        self._excluded = excluding

    def __contains__(self, name: object) -> bool:
        return name not in self._excluded


class Wire(msgspec.Struct, frozen=True, kw_only=True):
    """Base of all API structs."""

    OMITEMPTY: ClassVar[Container[str]] = frozenset()
    OMITNONE: ClassVar[Container[str]] = frozenset()  # Go's omitempty pointers: 0 is written


class InvalidBody(InvalidArgument):
    """A request body is malformed JSON or does not match the expected type."""


def decode(data: bytes, kind: type[T]) -> T:
    """Decode a JSON body as `kind`. Raises InvalidBody with Go's syntax or type error."""
    try:
        return convert(msgspec.json.decode(data), kind)
    except msgspec.DecodeError as error:
        syntax_error = find_syntax_error(data) or str(error)
        if syntax_error.endswith(TRAILING_DATA_CONTEXT):
            raise InvalidBody("unexpected content after JSON") from error
        raise InvalidBody(f"invalid JSON: {syntax_error}") from error
    except RecursionError as error:
        raise InvalidBody("invalid JSON: exceeded max depth") from error


def convert(value: Any, kind: type[T]) -> T:
    """Convert plain JSON data to `kind` with Go's semantics. Raises InvalidBody."""
    normalize = _get_normalizer(kind)  # type: ignore[arg-type]  # mypy: the instances' __hash__
    try:
        return msgspec.convert(normalize(value), kind)
    except msgspec.ValidationError as error:
        raise InvalidBody(f"invalid JSON: {format_type_error(str(error), kind)}") from error


def encode(value: Any) -> bytes:
    """Return a value as JSON, with a newline at the end."""
    return msgspec.json.encode(to_plain(value)) + b"\n"


def encode_plain(value: Any) -> bytes:
    """Return a result of `to_plain` as JSON with a newline; members keep their order."""
    return msgspec.json.encode(value) + b"\n"


def encode_raw(value: Any) -> msgspec.Raw:
    """Encode a value in advance, as raw JSON that `encode_plain` copies unchanged."""
    return msgspec.Raw(msgspec.json.encode(to_plain(value)))


def to_plain(value: Any) -> Any:
    """Convert structs to dicts, leaving out empty OMITEMPTY fields, and sort the keys of maps.

    Also omits OMITNONE fields that are None, and converts tuples to lists and whole floats to
    integers. Structs that are not `Wire` are converted by msgspec's rules.
    """
    if type(value) in _SCALAR_TYPES:  # fast path for most values
        return value
    if isinstance(value, Wire):
        omit = value.OMITEMPTY
        omit_none = value.OMITNONE
        return {
            name: to_plain(field)
            for name in value.__struct_fields__
            if (field := getattr(value, name))
            or (name not in omit and (field is not None or name not in omit_none))
        }
    if isinstance(value, msgspec.Struct):
        return msgspec.to_builtins(value)
    if isinstance(value, dict):
        return {key: to_plain(value[key]) for key in sorted(value)}
    if isinstance(value, list | tuple):
        return [to_plain(item) for item in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)  # Go writes 1.0 as 1
    return value


@cache
def _map_lowercase_names(kind: type) -> dict[str, str]:
    """Return a struct's field names by their lower-case form."""
    return {name.lower(): name for name in _get_field_normalizers(kind)}


def _strip_optional(kind: Any) -> Any:
    """Return `X` for the type `X | None`, and any other type unchanged."""
    if get_origin(kind) in {Union, types.UnionType}:
        rest = [arm for arm in get_args(kind) if arm is not type(None)]
        return rest[0] if len(rest) == 1 else kind
    return kind


# --- per-type normalization; cached, because a project's request has thousands of values


@cache
def _get_normalizer(kind: Any) -> Callable[[Any], Any]:
    """Return the function that normalizes a JSON value for `kind` as Go would."""
    kind = _strip_optional(kind)
    origin = get_origin(kind)
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return partial(_normalize_struct, kind)
    if origin is dict:
        item = get_args(kind)[1]
        return partial(_normalize_map, _get_normalizer(item), _make_zero(item))
    if origin is list:
        (item,) = get_args(kind)
        return partial(_normalize_list, _get_normalizer(item), item is str)
    return _check_int if kind is int else _identity


@cache
def _get_field_normalizers(kind: type) -> dict[str, Callable[[Any], Any]]:
    """Return the function that normalises each field's JSON value, by the field's JSON name."""
    return {
        field.encode_name: _get_normalizer(field.type) for field in msgspec.structs.fields(kind)
    }


def _normalize_struct(kind: type, value: Any) -> Any:
    """Normalize a JSON object for the struct as Go would: drop nulls, ignore the keys' case.

    An exactly spelled key wins over other spellings. Unknown keys and non-objects are unchanged.
    """
    if not isinstance(value, dict):
        return value
    normalizers = _get_field_normalizers(kind)
    normalized: dict[str, Any] = {}
    for name, entry in value.items():
        if entry is None:
            continue
        normalize = normalizers.get(name)
        if normalize is None:
            field_name: str = _map_lowercase_names(kind).get(name.lower()) or name
            if field_name != name and field_name in value:
                continue
            normalized[field_name] = normalizers.get(field_name, _identity)(entry)
        else:
            normalized[name] = normalize(entry)
    return normalized


def _normalize_map(normalize: Callable[[Any], Any], zero_value: Any, value: Any) -> Any:
    """Apply `normalize` to a JSON object's values, and replace nulls by `zero_value`."""
    if not isinstance(value, dict):
        return value
    return {
        name: zero_value if entry is None else normalize(entry) for name, entry in value.items()
    }


def _normalize_list(normalize: Callable[[Any], Any], accepts_string: bool, value: Any) -> Any:
    """Apply `normalize` to a list's items, dropping nulls; `accepts_string` wraps a lone string."""
    if isinstance(value, list):
        return [normalize(entry) for entry in value if entry is not None]
    return [value] if accepts_string and isinstance(value, str) else value


def _check_int(value: Any) -> Any:
    """Return the value; raise InvalidBody if it is an integer beyond int64."""
    if isinstance(value, int) and value not in _INT64:
        raise InvalidBody(f"invalid JSON: {value} is out of range of type int64")
    return value


def _identity(value: Any) -> Any:
    """Return the value unchanged."""
    return value


def _make_zero(kind: Any) -> Any:
    """Return Go's zero value for a type, as plain JSON data."""
    if get_origin(kind) in {Union, types.UnionType}:
        return None
    base = get_origin(kind) or kind
    if isinstance(base, type) and issubclass(base, msgspec.Struct):
        return {}
    return base() if base in {str, int, bool, list, dict, float} else None

"""Protobuf's wire format for messages that are declared as tables of fields.

    class Vertex(Message):
        digest: str = text(1)
        inputs: list[str] = texts(2)
        started: Timestamp | None = message(5, Timestamp)

There is no generated code: `encode` and `decode` compile the declaration at first use. Semantics
are those of proto3: defaults aren't written, the last of several values wins, and unknown fields
are skipped. Numbers are int64 (negative ones take ten bytes), which also reads int32, uint32, bool
and enums. Pure.
"""

from collections.abc import Callable
from enum import Enum, auto
from typing import Any, TypeVar

from msgspec import Struct, field

from sampan.errors import InvalidArgument
from sampan.lib.structs import AnnotatedDefault, FieldMetadataMeta

_VARINT = 0
_FIXED64 = 1
_DELIMITED = 2
_FIXED32 = 5
_MAX_DEPTH = 100


class BadMessage(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid protobuf message: {reason}")


class Message(Struct, metaclass=FieldMetadataMeta):
    """The base class of messages. Declare fields with `text`, `integer` and the like."""


M = TypeVar("M", bound=Message)


class _Kind(Enum):
    TEXT = auto()
    BYTES = auto()
    INTEGER = auto()
    BOOLEAN = auto()
    MESSAGE = auto()

    __hash__ = object.__hash__  # faster than Enum's, which is written in Python


_VARINT_KINDS = frozenset({_Kind.INTEGER, _Kind.BOOLEAN})


class _FieldSpec(Struct, frozen=True):
    number: int
    kind: _Kind
    message_type: type[Message] | None = None
    repeated: bool = False
    is_map: bool = False  # map<string, kind>


# These return Any because the result is assigned as the default of a field of another type.
def _declare_scalar(spec: _FieldSpec, default: Any) -> Any:
    return AnnotatedDefault(default, spec)


def _declare_collection(spec: _FieldSpec, factory: Callable[[], Any]) -> Any:
    return AnnotatedDefault(field(default_factory=factory), spec)


def text(number: int) -> Any:
    """Declare a string field with this protobuf field number."""
    return _declare_scalar(_FieldSpec(number, _Kind.TEXT), "")


def data(number: int) -> Any:
    """Declare a bytes field with this protobuf field number."""
    return _declare_scalar(_FieldSpec(number, _Kind.BYTES), b"")


def integer(number: int) -> Any:
    """Declare an integer field with this protobuf field number."""
    return _declare_scalar(_FieldSpec(number, _Kind.INTEGER), 0)


def boolean(number: int) -> Any:
    """Declare a boolean field with this protobuf field number."""
    return _declare_scalar(_FieldSpec(number, _Kind.BOOLEAN), default=False)


def message(number: int, message_type: type[Message]) -> Any:
    """Declare a field that holds a `message_type`, with this protobuf field number."""
    return _declare_scalar(_FieldSpec(number, _Kind.MESSAGE, message_type), None)


def texts(number: int) -> Any:
    """Declare a repeated string field with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.TEXT, repeated=True), list)


def datas(number: int) -> Any:
    """Declare a repeated bytes field with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.BYTES, repeated=True), list)


def messages(number: int, message_type: type[Message]) -> Any:
    """Declare a repeated field of `message_type`, with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.MESSAGE, message_type, repeated=True), list)


def text_map(number: int) -> Any:
    """Declare a map from strings to strings with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.TEXT, is_map=True), dict)


def data_map(number: int) -> Any:
    """Declare a map from strings to bytes with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.BYTES, is_map=True), dict)


def message_map(number: int, message_type: type[Message]) -> Any:
    """Declare a map from strings to `message_type`, with this protobuf field number."""
    return _declare_collection(_FieldSpec(number, _Kind.MESSAGE, message_type, is_map=True), dict)


_FIELD_TABLES: dict[type[Message], dict[int, tuple[str, _FieldSpec]]] = {}


def _get_field_table(kind: type[Message]) -> dict[int, tuple[str, _FieldSpec]]:
    """Return the message type's field names and specs by protobuf field number, cached."""
    table = _FIELD_TABLES.get(kind)
    if table is None:
        specs = kind.field_notes.items()
        table = _FIELD_TABLES[kind] = {spec.number: (name, spec) for name, spec in specs}
    return table


# --- writing --------------------------------------------------------------------------------


def encode(value: Message) -> bytes:
    """Encode the message in protobuf's wire format, omitting fields with default values."""
    out = bytearray()
    for name, spec in _get_field_table(type(value)).values():
        field_value = getattr(value, name)
        if spec.repeated:
            for item in field_value:
                _write(out, spec.number, spec.kind, item)
        elif spec.is_map:
            for key, item in field_value.items():
                entry = bytearray()
                _write(entry, 1, _Kind.TEXT, key)
                _write(entry, 2, spec.kind, item)
                _write(out, spec.number, _Kind.BYTES, entry)
        elif field_value or (spec.kind is _Kind.MESSAGE and field_value is not None):
            _write(out, spec.number, spec.kind, field_value)
    return bytes(out)


def _write(out: bytearray, number: int, kind: _Kind, value: Any) -> None:
    """Append one field's tag and value to `out`, even if the value is the default."""
    if kind in _VARINT_KINDS:
        _write_varint(out, number << 3 | _VARINT)
        _write_varint(out, int(value) & 0xFFFF_FFFF_FFFF_FFFF)
        return
    if kind is _Kind.TEXT:
        value = value.encode("utf-8", "surrogateescape")
    elif kind is _Kind.MESSAGE:
        value = encode(value)
    _write_varint(out, number << 3 | _DELIMITED)
    _write_varint(out, len(value))
    out += value


def _write_varint(out: bytearray, value: int) -> None:
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


# --- reading --------------------------------------------------------------------------------


def decode(kind: type[M], source: bytes | memoryview) -> M:
    """Decode a message of the type `kind`. Raises BadMessage."""
    return _decode(kind, memoryview(source), 0)


def unpack_integers(source: bytes) -> list[int]:
    """Decode a packed list of numbers, from a `data` field. Raises BadMessage."""
    integers = []
    view = memoryview(source)
    position = 0
    while position < len(view):
        value, position = _read_varint(view, position)
        integers.append(value - (1 << 64) if value >> 63 else value)
    return integers


def _decode(kind: type[M], source: memoryview, depth: int) -> M:
    """Decode a message, skipping unknown fields. Raises BadMessage, also beyond _MAX_DEPTH."""
    if depth > _MAX_DEPTH:
        raise BadMessage("nested too deeply")
    result = kind()
    table = _get_field_table(kind)
    position = 0
    end = len(source)
    while position < end:
        key, position = _read_varint(source, position)
        declared = table.get(key >> 3)
        raw, position = _read_value(source, position, key & 7)
        if declared is None:
            continue
        name, spec = declared
        if spec.is_map:
            entry = _decode_entry(spec, raw, depth)
            getattr(result, name).update(entry)
        elif spec.repeated:
            getattr(result, name).append(_decode_value(spec, raw, depth))
        else:
            setattr(result, name, _decode_value(spec, raw, depth))
    return result


def _decode_entry(spec: _FieldSpec, raw: int | memoryview, depth: int) -> dict[str, Any]:
    """Decode one entry of a protobuf map into a dict with a single key.

    A missing key or value gets its default. Raises BadMessage.
    """
    if isinstance(raw, int):
        raise BadMessage("a number where a map entry should be")
    key = ""
    value = _make_default(spec)
    position = 0
    while position < len(raw):
        tag, position = _read_varint(raw, position)
        item, position = _read_value(raw, position, tag & 7)
        if tag >> 3 == 1:
            key = _decode_value(_MAP_KEY_FIELD, item, depth)
        elif tag >> 3 == 2:
            value = _decode_value(spec, item, depth)
    return {key: value}


_MAP_KEY_FIELD = _FieldSpec(1, _Kind.TEXT)


def _make_default(spec: _FieldSpec) -> Any:
    """Return the value of a map entry that has none: an empty message, "" or b""."""
    if spec.message_type is not None:
        return spec.message_type()
    return "" if spec.kind is _Kind.TEXT else b""


def _decode_value(spec: _FieldSpec, raw: int | memoryview, depth: int) -> Any:
    """Convert a raw value to the field's type.

    Raises BadMessage for the wrong wire type. Integers are signed 64-bit; invalid UTF-8 is
    preserved as surrogate escapes.
    """
    if isinstance(raw, int) != (spec.kind in _VARINT_KINDS):
        raise BadMessage(f"field {spec.number} has the wrong type")
    if isinstance(raw, int):
        if spec.kind is _Kind.BOOLEAN:
            return bool(raw)
        return raw - (1 << 64) if raw >> 63 else raw
    if spec.kind is _Kind.TEXT:
        return str(raw, "utf-8", "surrogateescape")
    if spec.message_type is not None:
        return _decode(spec.message_type, raw, depth + 1)
    return bytes(raw)


def _read_value(source: memoryview, position: int, wire_type: int) -> tuple[int | memoryview, int]:
    """Return a field's varint or bytes, and the position after it.

    Raises BadMessage for truncated input or an unsupported wire type.
    """
    if wire_type == _VARINT:
        return _read_varint(source, position)
    if wire_type == _DELIMITED:
        length, position = _read_varint(source, position)
    elif wire_type in {_FIXED64, _FIXED32}:
        length = 8 if wire_type == _FIXED64 else 4
    else:
        raise BadMessage(f"wire type {wire_type}")
    end = position + length
    if end > len(source):
        raise BadMessage("unexpected end")
    return source[position:end], end


def _read_varint(source: memoryview, position: int) -> tuple[int, int]:
    """Return an unsigned 64-bit varint and the position after it. Raises BadMessage."""
    if position < len(source) and (value := source[position]) < 0x80:
        return value, position + 1
    value = shift = 0
    for byte in source[position : position + 10]:
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFF_FFFF_FFFF_FFFF, position
        shift += 7
    raise BadMessage("unterminated varint")

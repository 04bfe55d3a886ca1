"""JSON syntax and type errors, worded as in Go's encoding/json.

Clients display these messages, and users search for them. This code runs only after a body has been
rejected.
"""

import re
import types
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

_WHITESPACE = re.compile(r"[ \t\r\n]*")
_UNESCAPED_CHARACTERS = re.compile(r'[^"\\\x00-\x1f]*')
_DIGITS = re.compile(r"[0-9]*")
_LITERALS = {"t": "true", "f": "false", "n": "null"}
_CLOSERS = {"{": "}", "[": "]"}
_MAX_SCAN_BYTES = 64 << 10  # scanning larger bodies would delay other requests
_HEX = frozenset("0123456789abcdefABCDEF")
_MSGSPEC_TYPE_ERROR = re.compile(
    r"Expected `(?P<wanted>[^`]+)`, got `(?P<got>\w+)`(?: - at `\$(?P<at>.*)`)?"
)
_PATH_SEGMENT = re.compile(r"\.([^.\[]+)|\[[^]]*\]")
_GO_JSON_KINDS = {"int": "number", "float": "number", "str": "string"}  # other names are the same
_GO_SCALAR_NAMES = {
    int: "int64",
    float: "float64",
    str: "string",
    bool: "bool",
    Any: "interface {}",
}


class _JsonSyntaxError(Exception):
    def __init__(self, text: str, offset: int, context: str) -> None:
        super().__init__(text[offset : offset + 1], context)
        self.character = text[offset : offset + 1]
        self.where = context


TRAILING_DATA_CONTEXT = "after top-level value"


def find_syntax_error(data: bytes) -> str | None:
    """Return Go's message for the first syntax error; None without one, or above 64 KiB.

    Blank input gives "EOF", and truncated input "unexpected EOF".
    """
    if len(data) > _MAX_SCAN_BYTES:
        return None
    text = data.decode(errors="replace")
    if not text.strip():
        return "EOF"
    try:
        end = _skip(_WHITESPACE, text, _skip_value(text, 0))
        if text[end:]:
            raise _JsonSyntaxError(text, end, TRAILING_DATA_CONTEXT)  # noqa: TRY301 - worded like the others
    except RecursionError:
        return "exceeded max depth"
    except _JsonSyntaxError as error:
        if not error.character:
            return "unexpected EOF"
        escaped = "\\'" if error.character == "'" else repr(error.character)[1:-1]
        return f"invalid character '{escaped}' {error.where}"
    return None


def _skip_value(text: str, offset: int) -> int:
    """Return the end of the value after `offset`. Raises _JsonSyntaxError."""
    offset = _skip(_WHITESPACE, text, offset)
    closer = _CLOSERS.get(text[offset : offset + 1])
    if closer is None:
        return _skip_scalar(text, offset)
    first = _skip(_WHITESPACE, text, offset + 1)
    if text[first : first + 1] == closer:
        return first + 1
    while True:  # `offset` is the bracket or comma before a member
        offset = _skip_key(text, offset + 1) if closer == "}" else offset + 1
        offset = _skip(_WHITESPACE, text, _skip_value(text, offset))
        if text[offset : offset + 1] == closer:
            return offset + 1
        if text[offset : offset + 1] != ",":
            member = "object key:value pair" if closer == "}" else "array element"
            raise _JsonSyntaxError(text, offset, f"after {member}")


def _skip_key(text: str, offset: int) -> int:
    """Return the offset after an object key and its colon. Raises _JsonSyntaxError."""
    offset = _skip(_WHITESPACE, text, offset)
    if text[offset : offset + 1] != '"':
        raise _JsonSyntaxError(text, offset, "looking for beginning of object key string")
    offset = _skip(_WHITESPACE, text, _skip_string(text, offset))
    if text[offset : offset + 1] != ":":
        raise _JsonSyntaxError(text, offset, "after object key")
    return offset + 1


def _skip(pattern: re.Pattern[str], text: str, offset: int) -> int:
    match = pattern.match(text, offset)
    return match.end() if match else offset


def _skip_scalar(text: str, offset: int) -> int:
    """Return the end of the string, number or literal at `offset`. Raises _JsonSyntaxError."""
    character = text[offset : offset + 1]
    if character == '"':
        return _skip_string(text, offset)
    if character in _LITERALS:
        literal = _LITERALS[character]
        for index, expected in enumerate(literal):
            if text[offset + index : offset + index + 1] != expected:
                raise _JsonSyntaxError(
                    text, offset + index, f"in literal {literal} (expecting '{expected}')"
                )
        return offset + len(literal)
    if character == "-" or character.isdecimal():
        return _skip_number(text, offset)
    raise _JsonSyntaxError(text, offset, "looking for beginning of value")


def _skip_string(text: str, offset: int) -> int:
    """Return the end of the string whose opening quote is at `offset`. Raises _JsonSyntaxError."""
    offset = _skip(_UNESCAPED_CHARACTERS, text, offset + 1)
    while text[offset : offset + 1] != '"':
        if text[offset : offset + 1] != "\\":
            raise _JsonSyntaxError(text, offset, "in string literal")
        offset += 1
        if text[offset : offset + 1] == "u":
            for _ in range(4):
                offset += 1
                if text[offset : offset + 1] not in _HEX:
                    raise _JsonSyntaxError(text, offset, "in \\u hexadecimal character escape")
        elif text[offset : offset + 1] not in set('bfnrt\\/"'):
            raise _JsonSyntaxError(text, offset, "in string escape code")
        offset = _skip(_UNESCAPED_CHARACTERS, text, offset + 1)
    return offset + 1


def _skip_number(text: str, offset: int) -> int:
    """Return the end of the JSON number at `offset`. Raises _JsonSyntaxError."""
    offset += text[offset] == "-"
    offset = (
        offset + 1
        if text[offset : offset + 1] == "0"
        else _skip_digits(text, offset, "in numeric literal")
    )
    if text[offset : offset + 1] == ".":
        offset = _skip_digits(text, offset + 1, "after decimal point in numeric literal")
    if text[offset : offset + 1] in {"e", "E"}:
        offset += 1 + (text[offset + 1 : offset + 2] in {"+", "-"})
        offset = _skip_digits(text, offset, "in exponent of numeric literal")
    return offset


def _skip_digits(text: str, offset: int, context: str) -> int:
    """Return the end of the digits at `offset`. Raises _JsonSyntaxError if there are none."""
    end = _skip(_DIGITS, text, offset)
    if end == offset:
        raise _JsonSyntaxError(text, offset, context)
    return end


def format_type_error(message: str, kind: Any) -> str:
    """Convert a msgspec validation error for the type `kind` to Go's error message.

    Only type mismatches become "json: cannot unmarshal ..."; other messages are unchanged.
    """
    match = _MSGSPEC_TYPE_ERROR.fullmatch(message)
    if match is None:
        return message
    got = _GO_JSON_KINDS.get(match["got"], match["got"])
    struct_name = ""
    names = []
    for segment in _PATH_SEGMENT.finditer(match["at"] or ""):
        kind = _strip_type(kind)
        if segment[1] and isinstance(kind, type) and issubclass(kind, msgspec.Struct):
            struct_name = struct_name or kind.__name__
            names.append(segment[1])
            fields = {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
            kind = fields.get(segment[1], Any)
        else:  # an element of a list or a map: Go names the enclosing field
            kind = (get_args(kind) or (Any,))[-1]
    destination = f"Go struct field {'.'.join([struct_name, *names])}" if names else "Go value"
    return f"json: cannot unmarshal {got} into {destination} of type {_format_go_type(kind)}"


def _strip_type(kind: Any) -> Any:
    """Return a type without its `| None` and its bounds."""
    if get_origin(kind) is Annotated:
        return get_args(kind)[0]
    if get_origin(kind) in {Union, types.UnionType}:
        rest = [arm for arm in get_args(kind) if arm is not type(None)]
        return _strip_type(rest[0]) if len(rest) == 1 else kind
    return kind


def _format_go_type(kind: Any) -> str:
    """Return Go's name for a type."""
    kind = _strip_type(kind)
    arguments = get_args(kind)
    if get_origin(kind) is list:
        return f"[]{_format_go_type(arguments[0])}"
    if get_origin(kind) is dict:
        return f"map[{_format_go_type(arguments[0])}]{_format_go_type(arguments[1])}"
    return _GO_SCALAR_NAMES.get(kind) or getattr(kind, "__name__", str(kind))

"""JSON syntax and type errors, worded as in Go's encoding/json.

Clients display these messages, and users search for them. This code runs only after a body has been
rejected.
"""

import re
import types
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

_BLANK = re.compile(r"[ \t\r\n]*")
_PLAIN = re.compile(r'[^"\\\x00-\x1f]*')
_DIGITS = re.compile(r"[0-9]*")
_LITERALS = {"t": "true", "f": "false", "n": "null"}
_CLOSERS = {"{": "}", "[": "]"}
_LONGEST_BYTES = 64 << 10  # scanning larger bodies would delay other requests
_HEX = frozenset("0123456789abcdefABCDEF")
_COMPLAINT = re.compile(
    r"Expected `(?P<wanted>[^`]+)`, got `(?P<got>\w+)`(?: - at `\$(?P<at>.*)`)?"
)
_STEP = re.compile(r"\.([^.\[]+)|\[[^]]*\]")
_GOT = {"int": "number", "float": "number", "str": "string"}  # other names are the same
_SCALARS = {int: "int64", float: "float64", str: "string", bool: "bool", Any: "interface {}"}


class _Fault(Exception):
    def __init__(self, text: str, at: int, where: str) -> None:
        super().__init__(text[at : at + 1], where)
        self.character = text[at : at + 1]
        self.where = where


TRAILING = "after top-level value"


def find_fault(data: bytes) -> str | None:
    """Return the first syntax error; None if there is none, or the text is too long to scan."""
    if len(data) > _LONGEST_BYTES:
        return None
    text = data.decode(errors="replace")
    if not text.strip():
        return "EOF"
    try:
        end = _skip(_BLANK, text, _skip_value(text, 0))
        if text[end:]:
            raise _Fault(text, end, TRAILING)  # noqa: TRY301 - worded like the others
    except RecursionError:
        return "exceeded max depth"
    except _Fault as fault:
        if not fault.character:
            return "unexpected EOF"
        shown = "\\'" if fault.character == "'" else repr(fault.character)[1:-1]
        return f"invalid character '{shown}' {fault.where}"
    return None


def _skip_value(text: str, at: int) -> int:
    """Return the end of the value after `offset`. Raises _JsonSyntaxError."""
    at = _skip(_BLANK, text, at)
    closer = _CLOSERS.get(text[at : at + 1])
    if closer is None:
        return _skip_scalar(text, at)
    first = _skip(_BLANK, text, at + 1)
    if text[first : first + 1] == closer:
        return first + 1
    while True:  # `offset` is the bracket or comma before a member
        at = _skip_key(text, at + 1) if closer == "}" else at + 1
        at = _skip(_BLANK, text, _skip_value(text, at))
        if text[at : at + 1] == closer:
            return at + 1
        if text[at : at + 1] != ",":
            member = "object key:value pair" if closer == "}" else "array element"
            raise _Fault(text, at, f"after {member}")


def _skip_key(text: str, at: int) -> int:
    at = _skip(_BLANK, text, at)
    if text[at : at + 1] != '"':
        raise _Fault(text, at, "looking for beginning of object key string")
    at = _skip(_BLANK, text, _skip_string(text, at))
    if text[at : at + 1] != ":":
        raise _Fault(text, at, "after object key")
    return at + 1


def _skip(pattern: re.Pattern[str], text: str, at: int) -> int:
    match = pattern.match(text, at)
    return match.end() if match else at


def _skip_scalar(text: str, at: int) -> int:
    character = text[at : at + 1]
    if character == '"':
        return _skip_string(text, at)
    if character in _LITERALS:
        word = _LITERALS[character]
        for index, wanted in enumerate(word):
            if text[at + index : at + index + 1] != wanted:
                raise _Fault(text, at + index, f"in literal {word} (expecting '{wanted}')")
        return at + len(word)
    if character == "-" or character.isdecimal():
        return _skip_number(text, at)
    raise _Fault(text, at, "looking for beginning of value")


def _skip_string(text: str, at: int) -> int:
    at = _skip(_PLAIN, text, at + 1)
    while text[at : at + 1] != '"':
        if text[at : at + 1] != "\\":
            raise _Fault(text, at, "in string literal")
        at += 1
        if text[at : at + 1] == "u":
            for _ in range(4):
                at += 1
                if text[at : at + 1] not in _HEX:
                    raise _Fault(text, at, "in \\u hexadecimal character escape")
        elif text[at : at + 1] not in set('bfnrt\\/"'):
            raise _Fault(text, at, "in string escape code")
        at = _skip(_PLAIN, text, at + 1)
    return at + 1


def _skip_number(text: str, at: int) -> int:
    at += text[at] == "-"
    at = at + 1 if text[at : at + 1] == "0" else _skip_digits(text, at, "in numeric literal")
    if text[at : at + 1] == ".":
        at = _skip_digits(text, at + 1, "after decimal point in numeric literal")
    if text[at : at + 1] in {"e", "E"}:
        at += 1 + (text[at + 1 : at + 2] in {"+", "-"})
        at = _skip_digits(text, at, "in exponent of numeric literal")
    return at


def _skip_digits(text: str, at: int, where: str) -> int:
    end = _skip(_DIGITS, text, at)
    if end == at:
        raise _Fault(text, at, where)
    return end


def describe_mistype(complaint: str, kind: Any) -> str:
    """Convert a msgspec validation error for the type `kind` to Go's error message."""
    match = _COMPLAINT.fullmatch(complaint)
    if match is None:
        return complaint
    got = _GOT.get(match["got"], match["got"])
    holder = ""
    names = []
    for step in _STEP.finditer(match["at"] or ""):
        kind = _strip_type(kind)
        if step[1] and isinstance(kind, type) and issubclass(kind, msgspec.Struct):
            holder = holder or kind.__name__
            names.append(step[1])
            fields = {field.encode_name: field.type for field in msgspec.structs.fields(kind)}
            kind = fields.get(step[1], Any)
        else:  # an element of a list or a map: Go names the enclosing field
            kind = (get_args(kind) or (Any,))[-1]
    place = f"Go struct field {'.'.join([holder, *names])}" if names else "Go value"
    return f"json: cannot unmarshal {got} into {place} of type {_name_type(kind)}"


def _strip_type(kind: Any) -> Any:
    """Return a type without its `| None` and its bounds."""
    if get_origin(kind) is Annotated:
        return get_args(kind)[0]
    if get_origin(kind) in {Union, types.UnionType}:
        rest = [arm for arm in get_args(kind) if arm is not type(None)]
        return _strip_type(rest[0]) if len(rest) == 1 else kind
    return kind


def _name_type(kind: Any) -> str:
    """Return Go's name for a type."""
    kind = _strip_type(kind)
    arguments = get_args(kind)
    if get_origin(kind) is list:
        return f"[]{_name_type(arguments[0])}"
    if get_origin(kind) is dict:
        return f"map[{_name_type(arguments[0])}]{_name_type(arguments[1])}"
    return _SCALARS.get(kind) or getattr(kind, "__name__", str(kind))

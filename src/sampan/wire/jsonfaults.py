"""Describe invalid JSON, and fields of a wrong type, in the words of Go's encoding/json.

This runs only after a body was refused: clients show these words, and people search for them.
"""

import re
import types
from enum import Enum, auto
from typing import Annotated, Any, Union, get_args, get_origin

import msgspec

_BLANK = re.compile(r"[ \t\r\n]*")
_PLAIN = re.compile(r'[^"\\\x00-\x1f]*')
_DIGITS = re.compile(r"[0-9]*")
_LITERALS = {"t": "true", "f": "false", "n": "null"}
_LONGEST_BYTES = 64 << 10  # longer ones would hold up whoever else waits for the daemon
_HEX = frozenset("0123456789abcdefABCDEF")
_COMPLAINT = re.compile(
    r"Expected `(?P<wanted>[^`]+)`, got `(?P<got>\w+)`(?: - at `\$(?P<at>.*)`)?"
)
_STEP = re.compile(r"\.([^.\[]+)|\[[^]]*\]")
_GOT = {"int": "number", "float": "number", "str": "string"}  # "bool", "array", "object" are alike
_SCALARS = {int: "int64", float: "float64", str: "string", bool: "bool", Any: "interface {}"}


class _Fault(Exception):
    def __init__(self, text: str, at: int, where: str) -> None:
        super().__init__(text[at : at + 1], where)
        self.character, self.where = text[at : at + 1], where


class _Next(Enum):
    VALUE = auto()
    VALUE_OR_END = auto()
    KEY = auto()
    KEY_OR_END = auto()
    COLON = auto()
    AFTER_VALUE = auto()


TRAILING = "after top-level value"


def find_fault(data: bytes) -> str | None:
    """Return the first syntax error; None if there is none, or the text is too long to scan."""
    if len(data) > _LONGEST_BYTES:
        return None
    text = data.decode(errors="replace")
    if not text.strip():
        return "EOF"
    try:
        _scan(text)
    except _Fault as fault:
        if not fault.character:
            return "unexpected EOF"
        shown = "\\'" if fault.character == "'" else repr(fault.character)[1:-1]
        return f"invalid character '{shown}' {fault.where}"
    return None


def _scan(text: str) -> None:
    """Raise _Fault at the first syntax error."""
    closers: list[str] = []
    following, at = _Next.VALUE, 0
    while True:
        at = _skip(_BLANK, text, at)
        character = text[at : at + 1]
        if following is _Next.AFTER_VALUE and not closers:
            if character:
                raise _Fault(text, at, TRAILING)
            return
        if following in {_Next.VALUE_OR_END, _Next.KEY_OR_END} and character == closers[-1]:
            closers.pop()
            following, at = _Next.AFTER_VALUE, at + 1
        elif following in {_Next.VALUE, _Next.VALUE_OR_END}:
            if character in {"{", "["}:
                closers.append("}" if character == "{" else "]")
                following = _Next.KEY_OR_END if character == "{" else _Next.VALUE_OR_END
                at += 1
            else:
                following, at = _Next.AFTER_VALUE, _skip_scalar(text, at)
        elif following in {_Next.KEY, _Next.KEY_OR_END}:
            if character != '"':
                raise _Fault(text, at, "looking for beginning of object key string")
            following, at = _Next.COLON, _skip_string(text, at)
        elif following is _Next.COLON:
            if character != ":":
                raise _Fault(text, at, "after object key")
            following, at = _Next.VALUE, at + 1
        else:
            following, at = _read_separator(text, at, closers), at + 1


def _read_separator(text: str, at: int, closers: list[str]) -> _Next:
    """Read the comma or closing bracket after an element; a bracket is popped from `closers`."""
    is_object = closers[-1] == "}"
    if text[at : at + 1] == ",":
        return _Next.KEY if is_object else _Next.VALUE
    if text[at : at + 1] != closers[-1]:
        raise _Fault(text, at, f"after {'object key:value pair' if is_object else 'array element'}")
    closers.pop()
    return _Next.AFTER_VALUE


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
    """Reword msgspec's complaint about a value that should be a `kind` as Go would say it."""
    found = _COMPLAINT.fullmatch(complaint)
    if found is None:
        return complaint
    got = _GOT.get(found["got"], found["got"])
    holder, names = "", []
    for step in _STEP.finditer(found["at"] or ""):
        kind = _strip_type(kind)
        if step[1] and isinstance(kind, type) and issubclass(kind, msgspec.Struct):
            holder = holder or kind.__name__
            names.append(step[1])
            fields = {one.encode_name: one.type for one in msgspec.structs.fields(kind)}
            kind = fields.get(step[1], Any)
        else:  # an element of a list or a map: Go names what holds it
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

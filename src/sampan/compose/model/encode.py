"""Encodes plain dicts and lists as JSON or YAML, byte for byte as Go's encoders do.

Bytes that aren't UTF-8 become `!!binary` in YAML, and replacement characters in JSON.

JSON escapes `<`, `>` and `&`. YAML uses block style with indented lists, quotes a string only if it
would be read as another type (including dates and YAML 1.1's booleans), and writes multiline
strings as literal blocks. PyYAML's emitter writes the YAML; this module chooses each scalar's
style.
"""

import base64
import io
from functools import cmp_to_key
from typing import Any

import yaml

from sampan.compose.load.yamltree import parse_plain_scalar
from sampan.lib.go.gofloat import format_float
from sampan.lib.jsontext import encode
from sampan.lib.text.lazy_regex import compile_lazily

_ESCAPES = {sign: f"\\u{ord(sign):04x}" for sign in "<>&\u2028\u2029"}
_ESCAPED = compile_lazily("[<>&\u2028\u2029\udc80-\udcff]")
_SURROGATE_ESCAPE = compile_lazily("[\udc80-\udcff]")  # a surrogate escape of a non-UTF-8 byte
_REPLACEMENT_ESCAPE = "\\ufffd"
_YAML_1_1_BOOLS = {
    spelling
    for word in ("y", "yes", "on", "n", "no", "off")
    for spelling in (word, word.title(), word.upper())
}
_BASE60 = compile_lazily(r"^[-+]?[0-9][0-9_]*(?::[0-5]?[0-9])+(?:\.[0-9_]*)?$")
_DATE = compile_lazily(
    r"^\d{4}-\d{1,2}-\d{1,2}"
    r"(?:(?:[Tt]|[ ])\d{1,2}:\d{1,2}:\d{1,2}(?:\.\d+)?(?:Z|[-+]\d{2}:\d{2})?)?$"
)
_LAST_BMP = "\uffff"  # Go's emitter treats higher code points as unprintable
_MAX_SIMPLE_KEY_BYTES = 128
_STR_TAG = "tag:yaml.org,2002:str"
_BINARY_TAG = "tag:yaml.org,2002:binary"


def to_json(value: Any, *, compact: bool = False, indent_width: int = 2) -> str:
    """Encode a value as indented JSON, or on one line if `compact`, without a final newline."""
    return _encode_json(value, None if compact else "", " " * indent_width)


def _encode_json(value: Any, indent: str | None, indent_unit: str) -> str:
    """Encode a value; `indent` is the text before this level, or None for a single line."""
    if isinstance(value, str):
        text = encode(value)
        if text.isascii() and not ("<" in text or ">" in text or "&" in text):
            return text
        return _ESCAPED.sub(lambda match: _ESCAPES.get(match[0], _REPLACEMENT_ESCAPE), text)
    if isinstance(value, float):
        text = format_float(value, min_exponent=-6, max_exponent=21)
        return text.replace("e-0", "e-")
    if not isinstance(value, dict | list):
        return encode(value)
    brackets = "{}" if isinstance(value, dict) else "[]"
    if not value:
        return brackets
    child_indent = None if indent is None else indent + indent_unit
    if isinstance(value, dict):
        colon = ":" if indent is None else ": "
        items = [
            f"{_encode_json(key, None, indent_unit)}{colon}"
            f"{_encode_json(item, child_indent, indent_unit)}"
            for key, item in value.items()
        ]
    else:
        items = [_encode_json(item, child_indent, indent_unit) for item in value]
    if indent is None:
        return brackets[0] + ",".join(items) + brackets[1]
    inner = f",\n{child_indent}".join(items)
    return f"{brackets[0]}\n{child_indent}{inner}\n{indent}{brackets[1]}"


class _Emitter(yaml.emitter.Emitter):  # type: ignore[misc]  # PyYAML has no types
    """Lists are indented below their key; only keys from 129 bytes are written as `? KEY`."""

    def increase_indent(self, flow: bool = False, indentless: bool = False) -> None:
        """Indent one level, also for the lists that PyYAML would leave unindented."""
        super().increase_indent(flow, False)

    def analyze_scalar(self, scalar: str) -> Any:
        """Analyse a scalar as PyYAML does, but allow tabs in a literal block."""
        analysis = super().analyze_scalar(scalar)
        if "\t" in scalar:
            analysis.allow_block = super().analyze_scalar(scalar.replace("\t", "-")).allow_block
        return analysis

    def choose_scalar_style(self) -> Any:
        """Choose the plain style for `!!binary` scalars, and PyYAML's for all others."""
        return "" if self.event.tag == _BINARY_TAG else super().choose_scalar_style()

    def check_simple_key(self) -> bool:
        """Return whether a YAML key is a single line, short enough to need no `? ` marker."""
        key: str = self.event.value
        return "\n" not in key and len(key.encode()) <= _MAX_SIMPLE_KEY_BYTES


def to_yaml(value: Any, *, sort: bool = False, indent_width: int = 2) -> str:
    """Encode a value as YAML; `sort` orders keys as Go's YAML encoder does."""
    stream = io.StringIO()
    emitter = _Emitter(stream, indent=indent_width, width=float("inf"), allow_unicode=True)
    emitter.emit(yaml.StreamStartEvent())
    emitter.emit(yaml.DocumentStartEvent(explicit=False))
    _emit(emitter, value, sort)
    emitter.emit(yaml.DocumentEndEvent(explicit=False))
    emitter.emit(yaml.StreamEndEvent())
    return stream.getvalue()


def _emit(emitter: Any, value: Any, sort: bool) -> None:
    """Emit a value as YAML events, with mapping keys sorted if `sort` is set."""
    if isinstance(value, dict):
        emitter.emit(yaml.MappingStartEvent(None, None, True, flow_style=not value))
        keys = sorted(value, key=cmp_to_key(compare_keys)) if sort else value
        for key in keys:
            _emit(emitter, key, sort)
            _emit(emitter, value[key], sort)
        emitter.emit(yaml.MappingEndEvent())
    elif isinstance(value, list):
        emitter.emit(yaml.SequenceStartEvent(None, None, True, flow_style=not value))
        for item in value:
            _emit(emitter, item, sort)
        emitter.emit(yaml.SequenceEndEvent())
    elif isinstance(value, str) and not value.isascii() and _SURROGATE_ESCAPE.search(value):
        text = base64.b64encode(value.encode("utf-8", "surrogateescape")).decode()
        emitter.emit(yaml.ScalarEvent(None, _BINARY_TAG, (False, False), text))
    else:
        text, style = _format_scalar(value)
        emitter.emit(yaml.ScalarEvent(None, _STR_TAG, (True, True), text, style=style))


def _format_scalar(value: Any) -> tuple[str, str | None]:
    """Return a scalar's YAML text and its quoting style."""
    if isinstance(value, str):
        return value, _choose_style(value)
    if value is None:
        return "null", None
    if isinstance(value, bool):
        return ("true" if value else "false"), None
    return (format_float(value) if isinstance(value, float) else str(value)), None


def _choose_style(text: str) -> str | None:
    """Return a string's YAML style: a double quote if ambiguous, "|" if multiline, else None.

    It is ambiguous if it reads as another type in YAML 1.1 or 1.2, or has characters above U+FFFF.
    """
    ambiguous = (
        not isinstance(parse_plain_scalar(text), str)
        or text in _YAML_1_1_BOOLS
        or any(char > _LAST_BMP for char in text)
        or _BASE60.match(text)
        or _DATE.match(text)
    )
    if ambiguous:
        return '"'
    return "|" if "\n" in text else None


def compare_keys(left: str, right: str) -> int:
    """Compare map keys in Go's order: numbers by value, letters after other characters."""
    is_after_digit = False
    for index, (left_char, right_char) in enumerate(zip(left, right, strict=False)):
        if left_char == right_char:
            is_after_digit = left_char.isdigit()
            continue
        if left_char.isalpha() and right_char.isalpha():
            return -1 if left_char < right_char else 1
        if left_char.isalpha() or right_char.isalpha():
            is_left_first = left_char.isalpha() if is_after_digit else right_char.isalpha()
            return -1 if is_left_first else 1
        return _compare_numbers(left, right, index)
    return (len(left) > len(right)) - (len(left) < len(right))


def _compare_numbers(left: str, right: str, index: int) -> int:
    """Order two keys by the numbers at `index`, where they differ; return -1 or 1."""

    def parse_number(text: str) -> tuple[int, int]:
        end = index
        while end < len(text) and text[end].isdigit():
            end += 1
        lead = ""
        if "0" in {left[index], right[index]}:
            start = index
            while start and left[start - 1].isdigit():
                start -= 1
            lead = "1" if left[start:index].strip("0") else ""
        return int(lead + text[index:end] or "0"), end

    left_number = parse_number(left)
    right_number = parse_number(right)
    if left_number == right_number:
        return -1 if left[index] < right[index] else 1
    return -1 if left_number < right_number else 1

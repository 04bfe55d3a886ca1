"""The functions that a template may call: Go's built-ins and Docker's additions."""

from __future__ import annotations

from sampan.lib.gotemplate.formatting import sprintf
from sampan.lib.gotemplate.values import (
    GoStruct,
    NoValue,
    format_go_value,
    get_go_type_name,
    is_true,
    to_json,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    # name -> (minimum argument count, maximum argument count, function)
    Functions = Mapping[str, tuple[int, int | None, Callable[..., object]]]


class FunctionError(ValueError):
    """A template function rejected its arguments."""


_HTML_ESCAPES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&#34;", "'": "&#39;", "\0": "\ufffd"}
_JS_ESCAPES = {"\\": "\\\\", "'": "\\'", '"': '\\"', "<": "\\u003C", ">": "\\u003E", "&": "\\u0026"}


def _print(*values: object) -> str:
    """Join values as Go's fmt.Print does: with a space between two non-strings."""
    parts: list[str] = []
    for index, value in enumerate(values):
        if index and not isinstance(value, str) and not isinstance(values[index - 1], str):
            parts.append(" ")
        parts.append(format_go_value(value))
    return "".join(parts)


def _println(*values: object) -> str:
    return " ".join(map(format_go_value, values)) + "\n"


def _len(value: object) -> int:
    """Return the length as Go's `len` does, a string's in bytes. Raises FunctionError."""
    if isinstance(value, str):
        return len(value.encode())
    if isinstance(value, list | tuple | dict) and not isinstance(value, GoStruct):
        return len(value)
    if value is None or isinstance(value, NoValue):
        raise FunctionError("len of nil pointer")
    raise FunctionError(f"len of type {get_go_type_name(value)}")


def _index(value: object, *keys: object) -> object:
    """Look up the keys one after another in nested maps and lists, as Go's `index` does.

    A missing map key yields "", and a string yields a byte. Raises FunctionError for a bad index or
    a value that cannot be indexed.
    """
    for key in keys:
        if isinstance(value, dict):
            value = value.get(format_go_value(key), "")
        elif isinstance(value, list | tuple | str):
            value = value.encode() if isinstance(value, str) else value
            if not isinstance(key, int) or isinstance(key, bool):
                raise FunctionError(f"cannot index slice/array with type {get_go_type_name(key)}")
            if not 0 <= key < len(value):
                raise FunctionError(f"index out of range: {key}")
            value = value[key]
        elif value is None or isinstance(value, NoValue):
            raise FunctionError("index of untyped nil")
        else:
            raise FunctionError(f"can't index item of type {get_go_type_name(value)}")
    return value


def _slice(value: object, *bounds: object) -> object:
    """Slice a list, or a string by its bytes, as Go's `slice` does.

    Ignores bounds that are not integers. Raises FunctionError for another type of value, or a bound
    out of range.
    """
    if not isinstance(value, str | list):
        raise FunctionError(f"can't slice item of type {get_go_type_name(value)}")
    items = value.encode() if isinstance(value, str) else value
    numbers = [bound for bound in bounds if isinstance(bound, int)]
    for bound in numbers:
        if not 0 <= bound <= len(items):
            raise FunctionError(f"index out of range: {bound}")
    start = numbers[0] if numbers else 0
    part = items[start : numbers[1]] if len(numbers) > 1 else items[start:]
    return part.decode(errors="replace") if isinstance(part, bytes) else part


def _classify(value: object) -> str:
    """Return the value's kind for comparisons: bool, number, string or other."""
    if isinstance(value, bool):
        return "bool"
    if isinstance(value, int | float):
        return "number"
    if isinstance(value, str):
        return "string"
    return "other"


def _is_equal(first: object, *others: object) -> bool:
    """Return whether `first` equals any of the others; nil equals only itself.

    Raises FunctionError for incompatible types.
    """
    for other in others:
        if first is None or other is None or isinstance(first, NoValue):
            if first is other:
                return True
            continue
        if _classify(first) != _classify(other):
            raise FunctionError("incompatible types for comparison")
        if first == other:
            return True
    return False


def _is_less(first: object, second: object) -> bool:
    """Compare two strings or two numbers. Raises FunctionError for any other pair."""
    if _classify(first) != _classify(second):
        raise FunctionError("incompatible types for comparison")
    if isinstance(first, str) and isinstance(second, str):
        return first < second
    if isinstance(first, int | float) and isinstance(second, int | float):
        return first < second
    raise FunctionError("invalid type for comparison")


def _join(values: object, separator: object) -> str:
    """Join the formatted items of a list; return "" if `values` is not a list."""
    items = values if isinstance(values, list | tuple) else []
    return format_go_value(separator).join(map(format_go_value, items))


def _pad(value: object, before: object, after: object) -> str:
    """Put `before` and `after` spaces around the value's text.

    Returns the text unchanged if it is empty or either count is not an integer.
    """
    text = format_go_value(value)
    if not text or not isinstance(before, int) or not isinstance(after, int):
        return text
    return " " * before + text + " " * after


def _truncate(value: object, length: object) -> str:
    """Return the first `length` characters of the value's text; all if `length` is no integer."""
    text = format_go_value(value)
    return text[:length] if isinstance(length, int) and length < len(text) else text


def _capitalize(value: object) -> str:
    """Capitalize each word; words are separated by spaces and ASCII punctuation."""
    text = format_go_value(value)
    return "".join(
        character.upper() if index == 0 or _is_word_separator(text[index - 1]) else character
        for index, character in enumerate(text)
    )


def _is_word_separator(character: str) -> bool:
    """Return whether the character separates words, as in Go's `strings.Title`."""
    if character.isascii():
        return not (character.isalnum() or character == "_")
    return character.isspace()


def _escape_query(*values: object) -> str:
    """Join the values as Go's `print` does, and escape them for a URL's query."""
    from urllib.parse import quote_plus

    return quote_plus(_print(*values))


def _translate(table: dict[str, str], *values: object) -> str:
    """Join the values as Go's `print` does, and replace characters by the table."""
    return "".join(table.get(character, character) for character in _print(*values))


def _negate(value: object) -> bool:
    return not is_true(value)


def _is_different(first: object, second: object) -> bool:
    return not _is_equal(first, second)


def _is_at_most(first: object, second: object) -> bool:
    return _is_less(first, second) or _is_equal(first, second)


def _is_greater(first: object, second: object) -> bool:
    return _is_less(second, first)


def _is_at_least(first: object, second: object) -> bool:
    return _is_at_most(second, first)


def _split(value: object, separator: object) -> list[str]:
    return format_go_value(value).split(format_go_value(separator))


def _lower(value: object) -> str:
    return format_go_value(value).lower()


def _upper(value: object) -> str:
    return format_go_value(value).upper()


FUNCTIONS: Functions = {
    "and": (1, None, lambda *values: values[-1]),
    "or": (1, None, lambda *values: values[-1]),
    "not": (1, 1, _negate),
    "len": (1, 1, _len),
    "index": (1, None, _index),
    "slice": (1, 4, _slice),
    "print": (0, None, _print),
    "printf": (1, None, sprintf),
    "println": (0, None, _println),
    "html": (1, None, lambda *values: _translate(_HTML_ESCAPES, *values)),
    "js": (1, None, lambda *values: _translate(_JS_ESCAPES, *values)),
    "urlquery": (1, None, _escape_query),
    "eq": (1, None, _is_equal),
    "ne": (2, 2, _is_different),
    "lt": (2, 2, _is_less),
    "le": (2, 2, _is_at_most),
    "gt": (2, 2, _is_greater),
    "ge": (2, 2, _is_at_least),
    "json": (1, 1, to_json),
    "split": (2, 2, _split),
    "join": (2, 2, _join),
    "title": (1, 1, _capitalize),
    "lower": (1, 1, _lower),
    "upper": (1, 1, _upper),
    "pad": (3, 3, _pad),
    "truncate": (2, 2, _truncate),
}

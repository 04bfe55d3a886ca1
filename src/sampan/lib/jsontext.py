"""JSON encoding and decoding that imports only the interpreter's C accelerator.

`import json` loads `re` and costs a third of the time a listing takes, so the client builds the
scanner and the encoder of `_json` itself. Decoding keeps the order of members (`inspect` prints
objects as the engine sent them). Encoding follows Go: no spaces, no escapes outside ASCII;
`escape_html` writes `<`, `>` and `&` as `\\u003c` and so on, which Go does for whole structs.

`_json` is private: where it is missing or has changed, `json` is used instead, which is slower to
import.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from typing import Any

_WHITESPACE = " \t\r\n"
_CONSTANTS = {"NaN": float("nan"), "Infinity": float("inf"), "-Infinity": float("-inf")}


class _Context:
    """The settings of `_json.make_scanner`."""

    strict = False
    array_hook = None  # since Python 3.15
    object_hook = None
    object_pairs_hook = None
    parse_float = float
    parse_int = int
    parse_constant = _CONSTANTS.__getitem__
    memo: dict[str, str] = {}  # noqa: RUF012 - the C scanner clears it after each value


def _reject_value(value: object) -> Any:
    """Raise TypeError for a value that has no JSON form."""
    raise TypeError(f"{type(value).__name__} has no JSON form")


try:
    import _json

    quote: Callable[[str], str]
    quote = _json.encode_basestring
    _quote_ascii = _json.encode_basestring_ascii
    _scan: Any = _json.make_scanner(_Context)  # type: ignore[arg-type]  # duck-typed by the C code

    def _write(value: object, sort_keys: bool, only_ascii: bool) -> str:
        quoting = _quote_ascii if only_ascii else quote
        settings = (None, _reject_value, quoting, None, ":", ",", sort_keys, False, True)
        return "".join(_json.make_encoder(*settings)(value, 0))

    _write(None, False, False)
except (ImportError, AttributeError, TypeError):
    import json

    quote = json.JSONEncoder(ensure_ascii=False).encode
    _scan = json.JSONDecoder(strict=False).raw_decode

    def _write(value: object, sort_keys: bool, only_ascii: bool) -> str:
        return json.dumps(
            value, separators=(",", ":"), sort_keys=sort_keys, ensure_ascii=only_ascii
        )


# SystemError: the scanner's own errors are defined in `json.decoder`, which isn't loaded
_SCAN_ERRORS = (StopIteration, ValueError, RecursionError, SystemError)


class NotJson(ValueError):
    """The text isn't a JSON value."""


def _skip_whitespace(text: str, start: int) -> int:
    end = len(text)
    while start < end and text[start] in _WHITESPACE:
        start += 1
    return start


def decode(data: bytes | str) -> Any:
    """Parse the one JSON value in `data`.

    Raises NotJson, also for trailing text. Tolerates invalid UTF-8, control characters in strings,
    NaN and Infinity.
    """
    text = data if isinstance(data, str) else data.decode("utf-8", "replace")
    try:
        value, end = _scan(text, _skip_whitespace(text, 0))
    except _SCAN_ERRORS as error:
        raise NotJson(f"invalid JSON: {text[:60]!r}") from error
    if _skip_whitespace(text, end) != len(text):
        raise NotJson(f"trailing text after a JSON value: {text[end : end + 60]!r}")
    return value


def decode_stream(chunks: Iterator[bytes]) -> Iterator[Any]:
    """Yield the JSON values in a stream, regardless of chunk boundaries. Raises NotJson.

    A value is yielded at the next newline (engines end each value with one) or at the end of the
    stream.
    """
    pending = b""
    for chunk in chunks:
        pending += chunk
        while (newline := pending.find(b"\n")) >= 0:
            line = pending[:newline]
            pending = pending[newline + 1 :]
            yield from _decode_line(line)
    yield from _decode_line(pending)


def _decode_line(line: bytes) -> Iterator[Any]:
    """Yield each JSON value in the line; raise NotJson at invalid text."""
    text = line.decode("utf-8", "replace")
    position = _skip_whitespace(text, 0)
    while position < len(text):
        try:
            value, position = _scan(text, position)
        except _SCAN_ERRORS as error:
            raise NotJson(f"invalid JSON: {text[position : position + 60]!r}") from error
        yield value
        position = _skip_whitespace(text, position)


def encode(
    value: object, *, sort_keys: bool = False, escape_html: bool = False, only_ascii: bool = False
) -> str:
    """Return compact JSON, as Go's encoding/json writes it."""
    text = _write(value, sort_keys, only_ascii)
    if escape_html:
        text = text.replace("&", "\\u0026").replace("<", "\\u003c").replace(">", "\\u003e")
    return text


def encode_indented(value: object, indent: str = "    ", prefix: str = "") -> str:
    """Return JSON with one member on each line, as Go's json.Indent does.

    `prefix` precedes every line but the first. Empty objects and lists stay on one line.
    """
    inner = prefix + indent
    if isinstance(value, dict) and value:
        members = (
            f"{inner}{encode(str(key))}: {encode_indented(member, indent, inner)}"
            for key, member in value.items()
        )
        return "{\n" + ",\n".join(members) + f"\n{prefix}}}"
    if isinstance(value, list) and value:
        items = (inner + encode_indented(item, indent, inner) for item in value)
        return "[\n" + ",\n".join(items) + f"\n{prefix}]"
    return encode(value)

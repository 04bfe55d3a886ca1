"""Decode user-edited text files: UTF-8 or UTF-16 (Windows), with or without a byte order mark.

Only `decode_object` imports `json`: `run` only reads lines, and the import would add 50% to its
startup time.
"""

from __future__ import annotations

import codecs

TYPE_CHECKING = False
if TYPE_CHECKING:
    from json import JSONDecodeError
    from typing import Any

_BYTE_ORDER_MARKS = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF16_LE, "utf-16-le"),
    (codecs.BOM_UTF16_BE, "utf-16-be"),
)


class NotText(ValueError):
    """A file isn't valid text. The message names the first bad line, and the fix."""


def decode_text(content: bytes) -> str:
    """Decode UTF-8 or UTF-16, dropping a byte order mark.

    Raises NotText. Without a mark, a NUL in the first two bytes selects UTF-16.
    """
    bom, encoding = next(
        (bom for bom in _BYTE_ORDER_MARKS if content.startswith(bom[0])), (b"", "utf-8")
    )
    if not bom and b"\0" in content[:2]:  # a NUL byte indicates an ASCII character in UTF-16
        encoding = "utf-16-be" if content[:1] == b"\0" else "utf-16-le"
    body = content[len(bom) :]
    try:
        return body.decode(encoding)
    except UnicodeDecodeError as error:
        line = body[: error.start].decode(encoding, "replace").count("\n") + 1
        name = encoding.upper().removesuffix("-LE").removesuffix("-BE")
        byte = f"0x{body[error.start]:02x}"
        raise NotText(f"line {line}: byte {byte} isn't {name}: save it as UTF-8") from error


def decode_object(content: bytes) -> dict[str, Any]:
    """Parse a hand-written JSON object; an empty file is an empty object.

    Raises ValueError with a message that says what to fix.
    """
    import json

    text = decode_text(content)
    try:
        data = json.loads(text) if text.strip() else {}
    except json.JSONDecodeError as error:
        reason = _explain_common_mistake(error)
        raise ValueError(
            f"{reason}: line {error.lineno} column {error.colno}" if reason else str(error)
        ) from error
    except RecursionError as error:
        raise ValueError(str(error)) from error
    if not isinstance(data, dict):
        raise ValueError("not a JSON object")  # noqa: TRY004 - the text is wrong, not the caller
    return data


def _explain_common_mistake(error: JSONDecodeError) -> str:
    """Return an explanation if the error is a comment or a trailing comma, else ""."""
    before = error.doc[: error.pos].rstrip()
    rest = error.doc[error.pos :].lstrip()
    if rest.startswith(("//", "/*", "#")):
        return "JSON has no comments"
    comma = before.endswith(",") or rest.startswith(",")
    if comma and rest.lstrip(",").lstrip().startswith(("}", "]")):
        return "a comma after the last item"
    return ""

"""Finds the frontend that a build file asks for, without reading it as a Dockerfile. Pure.

# syntax=some/frontend:1 --option      in the first lines, among other directives
// syntax=some/frontend:1              for languages with such comments
{"syntax": "some/frontend:1"}          for JSON
"""

import json
import re

_DIRECTIVE = re.compile(r"(?:#|//)\s*(?P<name>[A-Za-z][A-Za-z0-9]*)\s*=\s*(?P<value>.+?)\s*")
_SHEBANG = "#!"


def find_syntax(text: str) -> tuple[str, str] | None:
    """Return the frontend's image and the whole line after `syntax=`, or None.

    Skips a byte order mark and a shebang, and stops at the first line that is not a directive.
    Falls back to the "syntax" member of a JSON file.
    """
    lines = text.removeprefix("\ufeff").splitlines()
    if lines and lines[0].startswith(_SHEBANG):
        lines = lines[1:]
    for line in lines:
        match = _DIRECTIVE.fullmatch(line.strip())
        if match is None:
            break
        if match["name"].lower() == "syntax":
            return match["value"].split()[0], match["value"]
    return _find_in_json(text)


def _find_in_json(text: str) -> tuple[str, str] | None:
    """Return the first word and the whole value of a JSON file's "syntax" member."""
    if not text.lstrip("\ufeff \t\r\n").startswith("{"):
        return None
    try:
        document = json.loads(text.lstrip("\ufeff"))
    except ValueError:
        return None
    value = document.get("syntax") if isinstance(document, dict) else None
    return (value.split()[0], value) if isinstance(value, str) and value.strip() else None

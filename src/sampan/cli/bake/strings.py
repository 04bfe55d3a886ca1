"""Bake file string functions: regular expressions and formatting."""

import re

from sampan.cli.bake.values import BadHcl, to_boolean, to_number, to_text
from sampan.cli.type_hints import Any
from sampan.lib.jsontext import encode

# RE2's POSIX character classes, which Python's `re` does not support.
_POSIX_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "digit": "0-9",
    "lower": "a-z",
    "upper": "A-Z",
    "space": r"\s",
    "word": r"\w",
    "xdigit": "0-9A-Fa-f",
    "punct": r"!-/:-@\[-`{-~",
}
_FORMAT_DIRECTIVE = re.compile(r"%([-+# 0]*)(\d*)((?:\.\d*)?)(?:\[(\d+)\])?(.)")


def _compile(pattern: str) -> re.Pattern[str]:
    """Compile an RE2 pattern with Python's `re`.

    Translates POSIX classes, the end-of-text anchor and named groups. Classes match only ASCII.
    """
    pattern = re.sub(r"\[:(\w+):\]", lambda match: _POSIX_CLASSES[match[1]], pattern)
    return re.compile(pattern.replace(r"\z", r"\Z").replace("(?<", "(?P<"), re.ASCII)


def _convert_match(match: re.Match[str]) -> object:
    """Return a match's named groups, or else its groups, or else its text."""
    return match.groupdict() or list(match.groups()) or match[0]


def get_first_match(pattern: str, text: str) -> object:
    """Return the first regex match, as its text or its groups; raise BadHcl if none."""
    match = _compile(pattern).search(text)
    if match is None:
        raise BadHcl(f"{text!r} doesn't match {pattern!r}")
    return _convert_match(match)


def list_matches(pattern: str, text: str) -> list[object]:
    """Return all regex matches, each as its text or its groups."""
    return [_convert_match(match) for match in _compile(pattern).finditer(text)]


def replace_matches(text: str, pattern: str, replacement: str) -> str:
    """Replace all matches with `replacement`, in which `$1` and `${name}` are groups.

    An unknown or unmatched group is empty, and `$$` is a literal `$`.
    """

    def expand(match: re.Match[str]) -> str:
        groups = {str(index): group for index, group in enumerate((match[0], *match.groups()))}
        groups |= match.groupdict()
        return re.sub(
            r"\$(?:(\$)|(\w+)|\{(\w+)\})",
            lambda name: name[1] or groups.get(name[2] or name[3]) or "",
            replacement,
        )

    return _compile(pattern).sub(expand, text)


def capitalise(text: str) -> str:
    """Upper-case the first letter of every word."""
    return re.sub(r"(?<!\w)\w", lambda match: match[0].upper(), text)


def format_values(template: str, *values: object) -> str:
    """Format like C's printf; `%v` shows any value, `%[2]s` the second one.

    Raises BadHcl if a value is missing or unused.
    """
    position = used = 0

    def expand(match: re.Match[str]) -> str:
        nonlocal position, used
        flags, width, precision, index, verb = match.groups()
        if verb == "%":
            return "%"
        position = int(index) if index else position + 1
        used = max(used, position)
        if not 0 < position <= len(values):
            raise BadHcl(f"there is no value for {match[0]!r}")
        return _format_directive(flags, width, precision, verb, values[position - 1])

    text = _FORMAT_DIRECTIVE.sub(expand, template)
    if used < len(values):
        raise BadHcl(f"{template!r} has no placeholder for value {used + 1}")
    return text


def _format_directive(flags: str, width: str, precision: str, verb: str, value: Any) -> str:
    """Format one value for a Go-style `%` directive, given in its parts.

    `%v` renders null, lists and objects as JSON. Raises BadHcl for an unsupported verb or an
    unconvertible value.
    """
    if verb == "v" and ("#" in flags or value is None or isinstance(value, list | dict)):
        flags = flags.replace("#", "")
        value = encode(value, sort_keys=True, escape_html=True)
    if verb in "vsqt":
        text = to_text(to_boolean(value) if verb == "t" else value)
        value = encode(text) if verb == "q" else text
        verb = "s"
    elif verb in "bdoxX":
        verb, value = (
            ("s", f"{int(to_number(value)):b}") if verb == "b" else (verb, to_number(value))
        )
    elif verb in "eEfgG":
        value = to_number(value)
    else:
        raise BadHcl(f"unsupported format verb %{verb}")
    return str(f"%{flags}{width}{precision}{verb}" % value)


def format_lists(template: str, *values: object) -> list[str]:
    """Call `format_values` for each position of the lists; other values are repeated.

    Raises BadHcl if the lists differ in length.
    """
    sizes = {len(value) for value in values if isinstance(value, list)} or {1}
    if len(sizes) > 1:
        raise BadHcl("the lists must be of the same length")
    return [
        format_values(
            template, *(value[index] if isinstance(value, list) else value for value in values)
        )
        for index in range(min(sizes))
    ]

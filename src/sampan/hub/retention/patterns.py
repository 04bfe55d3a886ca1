"""Tag patterns for retention, immutable tags, replication and builds. No I/O.

    v*    *-release    3.*    [0-9]?    a glob, matched against the whole name
    /^v[0-9.]+$/                        between slashes: a regex, searched for in the name
    (nightly|edge)-.*                   an unambiguous regex needs no slashes; it must match the
                                        whole name, unless it begins with ^ or ends with $

Regular expressions use RE2, which guarantees linear time for untrusted patterns and supports
neither backreferences nor lookaround.
"""

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING

from sampan.errors import InvalidArgument

if TYPE_CHECKING:
    import re2

LONGEST = 200
_SHELL = re.compile(r"(?:[\w./*?-]|\[!?[^\]\[\\!]+\])+", re.ASCII)
_DOT_FOR_ANY = re.compile(r"(?<![0-9])\.[*?]")  # v.* is an expression, 3.* is not
_FEW = re.compile(r"(?<!\\)\w\*", re.ASCII)  # v* in an expression: v, vv, vvv
_STRANGE = re.compile(r"[/:,;@#%&=~'\"<> ]")
_SYNTAX = re.compile(r"\{\d*,\d*\}|\(\?[\w<>!=:]+")  # regex syntax that uses those characters
_PLAIN = re.compile(r"[\w.-]+", re.ASCII)


class BadTagPattern(InvalidArgument):
    def __init__(self, text: str, reason: str, *, hint: str = "") -> None:
        super().__init__(f"{text!r} {reason}", hint=hint)


def is_expression(text: str) -> bool:
    """Return whether the text is enclosed in slashes."""
    return len(text) > 2 and text.startswith("/") and text.endswith("/")


def is_shell(text: str) -> bool:
    """Return whether the text is a glob rather than a regular expression."""
    return bool(_SHELL.fullmatch(text)) and not _DOT_FOR_ANY.search(text)


def translate_shell(text: str) -> str:
    """Translate a glob into a regular expression for whole names."""
    parts = []
    for part in re.findall(r"\[!?[^\]]+\]|.", text):
        if len(part) > 1:
            parts.append("[^" + part[2:] if part[1] == "!" else part)
        else:
            parts.append({"*": ".*", "?": "."}.get(part) or re.escape(part))
    return f"^{''.join(parts)}$"


def compile_expression(expression: str, *, given: str = "") -> "re2._Regexp[str]":
    """Compile an expression with RE2. Raises BadTagPattern, which quotes `given`."""
    import re2  # it takes longer to load than the rest of the registry's rules

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(expression, options=options)
    except re2.error as error:
        reason = error.args[0]
        said = reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
        raise BadTagPattern(given or expression, f"isn't a regular expression: {said}") from error


@lru_cache(maxsize=1000)
def _compile(text: str) -> "re2._Regexp[str]":
    """Compile a tag pattern: a /regex/, a shell glob or a bare regular expression."""
    if is_expression(text):
        return compile_expression(text[1:-1], given=text)
    if is_shell(text):
        return compile_expression(translate_shell(text), given=text)
    is_looked_for = text.startswith("^") or text.endswith("$")
    return compile_expression(text if is_looked_for else f"^(?:{text})$", given=text)


def matches_any(name: str, patterns: Iterable[str]) -> bool:
    """Return whether the name matches one of the patterns. Raises BadTagPattern."""
    return any(
        name == pattern if _PLAIN.fullmatch(pattern) else bool(_compile(pattern).search(name))
        for pattern in patterns
    )


def check_pattern(text: str) -> None:
    """Raise BadTagPattern if the pattern is invalid, cannot match a tag or is a likely mistake."""
    if not 1 <= len(text) <= LONGEST:
        raise BadTagPattern(text, f"is not a valid pattern: it must have 1 to {LONGEST} characters")
    if not text.isprintable():  # rules are shown on terminals, too
        raise BadTagPattern(text, "has control characters")
    strange = None if is_expression(text) else _STRANGE.search(_SYNTAX.sub("", text))
    if strange:
        hint = "use a separate pattern or flag for each" if strange[0] in ",;" else ""
        raise BadTagPattern(text, f"matches nothing: tags can't contain {strange[0]!r}", hint=hint)
    _compile(text)
    if is_expression(text) or not is_shell(text):
        if few := _FEW.search(text):
            letter = few[0][0]
            reason = (
                f"is probably a mistake: {few[0]} in a regular expression matches {letter}, "
                f"{letter * 2}, {letter * 3}"
            )
            raise BadTagPattern(
                text, reason, hint=f"did you mean {text.replace(few[0], letter + '.*')}?"
            )
    elif text[0] in ".-":
        raise BadTagPattern(
            text, f"matches nothing: no tag begins with {text[0]!r}", hint=f"did you mean *{text}?"
        )

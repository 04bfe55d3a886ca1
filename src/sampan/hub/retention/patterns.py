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

MAX_PATTERN_LENGTH = 200
_GLOB_PATTERN = re.compile(r"(?:[\w./*?-]|\[!?[^\]\[\\!]+\])+", re.ASCII)
_REGEX_WILDCARD = re.compile(r"(?<![0-9])\.[*?]")  # v.* is an expression, 3.* is not
_REPEATED_CHARACTER = re.compile(r"(?<!\\)\w\*", re.ASCII)  # v* in an expression: v, vv, vvv
_NON_TAG_CHARACTER = re.compile(r"[/:,;@#%&=~'\"<> ]")
_REGEX_SYNTAX = re.compile(r"\{\d*,\d*\}|\(\?[\w<>!=:]+")  # regex syntax that uses those characters
_LITERAL_PATTERN = re.compile(r"[\w.-]+", re.ASCII)


class BadTagPattern(InvalidArgument):
    def __init__(self, text: str, reason: str, *, hint: str = "") -> None:
        super().__init__(f"{text!r} {reason}", hint=hint)


def is_delimited_regex(text: str) -> bool:
    """Return whether the text is a non-empty expression enclosed in slashes."""
    return len(text) > 2 and text.startswith("/") and text.endswith("/")


def is_glob(text: str) -> bool:
    """Return whether the text is a glob rather than a regular expression."""
    return bool(_GLOB_PATTERN.fullmatch(text)) and not _REGEX_WILDCARD.search(text)


def glob_to_regex(text: str) -> str:
    """Translate a glob into a regular expression for whole names."""
    parts = []
    for part in re.findall(r"\[!?[^\]]+\]|.", text):
        if len(part) > 1:
            parts.append("[^" + part[2:] if part[1] == "!" else part)
        else:
            parts.append({"*": ".*", "?": "."}.get(part) or re.escape(part))
    return f"^{''.join(parts)}$"


def compile_regex(expression: str, *, original: str = "") -> "re2._Regexp[str]":
    """Compile an expression with RE2. Raises BadTagPattern, which quotes `original`."""
    import re2  # it takes longer to load than the rest of the registry's rules

    options = re2.Options()
    options.log_errors = False
    try:
        return re2.compile(expression, options=options)
    except re2.error as error:
        reason = error.args[0]
        message = reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
        raise BadTagPattern(
            original or expression, f"isn't a regular expression: {message}"
        ) from error


@lru_cache(maxsize=1000)
def _compile(text: str) -> "re2._Regexp[str]":
    """Compile a tag pattern: a /regex/, a shell glob or a bare regular expression."""
    if is_delimited_regex(text):
        return compile_regex(text[1:-1], original=text)
    if is_glob(text):
        return compile_regex(glob_to_regex(text), original=text)
    is_anchored = text.startswith("^") or text.endswith("$")
    return compile_regex(text if is_anchored else f"^(?:{text})$", original=text)


def matches_any(name: str, patterns: Iterable[str]) -> bool:
    """Return whether the name matches one of the patterns.

    Raises BadTagPattern. A pattern with only letters, digits, "_", "." and "-" must equal the name.
    """
    return any(
        name == pattern
        if _LITERAL_PATTERN.fullmatch(pattern)
        else bool(_compile(pattern).search(name))
        for pattern in patterns
    )


def check_pattern(text: str) -> None:
    """Raise BadTagPattern if the pattern is invalid, cannot match a tag or is a likely mistake.

    It must have 1 to MAX_PATTERN_LENGTH printable characters. Outside slashes, characters that no
    tag has are rejected, as is a glob that starts with "." or "-". The likely mistake is a regex
    that repeats one letter or digit, like `v*`.
    """
    if not 1 <= len(text) <= MAX_PATTERN_LENGTH:
        raise BadTagPattern(
            text, f"is not a valid pattern: it must have 1 to {MAX_PATTERN_LENGTH} characters"
        )
    if not text.isprintable():  # rules are shown on terminals, too
        raise BadTagPattern(text, "has control characters")
    invalid = (
        None if is_delimited_regex(text) else _NON_TAG_CHARACTER.search(_REGEX_SYNTAX.sub("", text))
    )
    if invalid:
        hint = "use a separate pattern or flag for each" if invalid[0] in ",;" else ""
        raise BadTagPattern(text, f"matches nothing: tags can't contain {invalid[0]!r}", hint=hint)
    _compile(text)
    if is_delimited_regex(text) or not is_glob(text):
        if repeated := _REPEATED_CHARACTER.search(text):
            letter = repeated[0][0]
            reason = (
                f"is probably a mistake: {repeated[0]} in a regular expression matches {letter}, "
                f"{letter * 2}, {letter * 3}"
            )
            raise BadTagPattern(
                text, reason, hint=f"did you mean {text.replace(repeated[0], letter + '.*')}?"
            )
    elif text[0] in ".-":
        raise BadTagPattern(
            text, f"matches nothing: no tag begins with {text[0]!r}", hint=f"did you mean *{text}?"
        )

"""The patterns of `--exclude`. Pure.

`*` and `?` match within a name, and `**` matches any number of directories. A pattern that doesn't
begin with a slash matches at any depth. A matching directory is excluded with all its content.
"""

import re
from collections.abc import Iterable
from functools import cache

_GLOBSTAR = "**"


def is_pattern(text: str) -> bool:
    return "*" in text or "?" in text


def narrow_pattern(pattern: str, root: str) -> set[str]:
    """Return the patterns that match the same paths, relative to `root`; "" is `root` itself."""
    if not pattern.startswith("/"):
        return {f"{_GLOBSTAR}/{pattern.removeprefix(f'{_GLOBSTAR}/')}"}
    remainders = {tuple(pattern.strip("/").split("/"))}
    for name in root.strip("/").split("/"):
        remainders = {
            next_remainder
            for remainder in remainders
            for next_remainder in _consume_component(remainder, name)
        }
    return {"/".join(remainder) for remainder in remainders}


def _consume_component(remainder: tuple[str, ...], name: str) -> list[tuple[str, ...]]:
    """Return the possible remainders of a pattern after it consumes one path component."""
    if not remainder:
        return [remainder]
    if remainder[0] == _GLOBSTAR:
        return [remainder, *_consume_component(remainder[1:], name)]
    return [remainder[1:]] if re.fullmatch(_translate(remainder[0]), f"/{name}") else []


def is_matched(suffix: str, patterns: Iterable[str]) -> bool:
    """Return whether a root's narrowed pattern matches a path's `suffix`, or a parent of it.

    The root itself, with an empty suffix, never matches.
    """
    return bool(suffix) and any(_compile(pattern).fullmatch(suffix) for pattern in patterns)


@cache
def _compile(pattern: str) -> re.Pattern[str]:
    """Compile a pattern to match a path suffix with a leading slash, and everything below it."""
    return re.compile("".join(map(_translate, pattern.split("/"))) + "(?:/.*)?", re.DOTALL)


def _translate(name: str) -> str:
    """Return the regular expression for one pattern component, with its leading slash."""
    if name == _GLOBSTAR:
        return "(?:/[^/]+)*"
    return "/" + re.escape(name).replace(r"\*", "[^/]*").replace(r"\?", "[^/]")

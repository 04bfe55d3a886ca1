"""The patterns of `--exclude`. Pure.

`*` and `?` match within a name, and `**` matches any number of directories. A pattern that doesn't
begin with a slash matches at any depth. A matching directory is excluded with all its content.
"""

import re
from collections.abc import Iterable
from functools import cache

_ANY_FOLDERS = "**"


def is_pattern(text: str) -> bool:
    return "*" in text or "?" in text


def narrow_pattern(pattern: str, root: str) -> set[str]:
    """Return the patterns that match the same paths, relative to `root`; "" is `root` itself."""
    if not pattern.startswith("/"):
        return {f"{_ANY_FOLDERS}/{pattern.removeprefix(f'{_ANY_FOLDERS}/')}"}
    rests = {tuple(pattern.strip("/").split("/"))}
    for name in root.strip("/").split("/"):
        rests = {following for rest in rests for following in _step(rest, name)}
    return {"/".join(rest) for rest in rests}


def _step(rest: tuple[str, ...], name: str) -> list[tuple[str, ...]]:
    """Return the possible remainders of a pattern after it consumes one path component."""
    if not rest:
        return [rest]
    if rest[0] == _ANY_FOLDERS:
        return [rest, *_step(rest[1:], name)]
    return [rest[1:]] if re.fullmatch(_translate(rest[0]), f"/{name}") else []


def is_matched(end: str, patterns: Iterable[str]) -> bool:
    """Return whether one of a root's narrowed patterns matches a path's `suffix` below it."""
    return bool(end) and any(_compile(pattern).fullmatch(end) for pattern in patterns)


@cache
def _compile(pattern: str) -> re.Pattern[str]:
    return re.compile("".join(map(_translate, pattern.split("/"))) + "(?:/.*)?", re.DOTALL)


def _translate(name: str) -> str:
    if name == _ANY_FOLDERS:
        return "(?:/[^/]+)*"
    return "/" + re.escape(name).replace(r"\*", "[^/]*").replace(r"\?", "[^/]")

"""`.dockerignore`: the paths that a context leaves out. Unlike gitignore, it matches whole paths.

    # comment            only in column 1
    *.log                * and ? stay within one path element
    **/tmp               ** is zero or more path elements
    sub/                 same as sub; everything below an excluded directory is excluded too
    !keep.log            includes a path again; the last matching line wins

Patterns match whole relative paths, case-sensitively. Pure.
"""

import posixpath
import re
from collections.abc import Callable, Sequence

from sampan.builder.dockerfile.glob import make_matcher
from sampan.errors import InvalidArgument
from sampan.lib.globbing import Matcher


class BadIgnorePattern(InvalidArgument):
    def __init__(self, pattern: str) -> None:
        super().__init__(f'illegal exclusion pattern: "{pattern}"')


class IgnoreRules:
    """Rules of one `.dockerignore`, or the patterns of --exclude.

    Raises BadIgnorePattern for an invalid pattern.
    """

    def __init__(self, text: str = "", *, patterns: Sequence[str] = ()) -> None:
        self._rules: list[tuple[Matcher, bool, str]] = []
        for line in text.removeprefix("\ufeff").splitlines():
            if line.startswith("#") or not line.strip():
                continue
            self._add_rule(line.strip())
        for pattern in patterns:
            self._add_rule(pattern)

    def _add_rule(self, pattern: str) -> None:
        """Append a rule for the normalized pattern, without its leading slashes; skip "." and "/".

        Raises BadIgnorePattern for a lone `!` or an invalid glob.
        """
        is_exception = pattern.startswith("!")
        if is_exception:
            pattern = pattern[1:].strip()
            if not pattern:
                raise BadIgnorePattern("!")
        cleaned = posixpath.normpath(pattern)
        cleaned = cleaned.lstrip("/") or "."
        if cleaned == ".":
            return
        try:
            matches = make_matcher(cleaned, match_children=True)
        except re.error as error:
            raise BadIgnorePattern(pattern) from error
        self._rules.append((matches, is_exception, cleaned))

    def __bool__(self) -> bool:
        return bool(self._rules)

    @property
    def lint_predicate(self) -> Callable[[str], bool] | None:
        """The exclusion predicate for lint; None without rules or with a `!` exception."""
        return (
            self.is_excluded
            if self and not any(is_exception for _, is_exception, _ in self._rules)
            else None
        )

    def is_excluded(self, path: str) -> bool:
        """Return whether the rules leave out `path`, which is relative and has no leading "./"."""
        result = False
        for matches, is_exception, _ in self._rules:
            if result == is_exception and matches(path):
                result = not is_exception
        return result

    def can_include_below(self, directory: str) -> bool:
        """Return whether an exception can match a path below this excluded directory."""
        for matches, is_exception, pattern in reversed(self._rules):
            if is_exception and _can_match_below(pattern, directory):
                return True
            if not is_exception and matches(directory):  # it overrides all earlier exceptions
                return False
        return False


def _can_match_below(pattern: str, directory: str) -> bool:
    """Return whether `pattern` may match a path below `directory`; True if in doubt."""
    for part, name in zip(pattern.split("/"), directory.split("/"), strict=False):
        try:
            if "**" in part:
                return True
            if not make_matcher(part)(name):
                return False
        except re.error:  # a character class that contains a slash
            return True
    return True

"""Patterns of file names in Dockerfiles and .dockerignore: Go's filepath.Match plus `**`."""

import re
from functools import lru_cache

from sampan.lib.globbing import DIRECTORIES, GLOBSTAR, STAR, Matcher, compile_glob


@lru_cache(maxsize=1024)
def make_matcher(pattern: str, *, match_children: bool = False) -> Matcher:
    """Return a predicate that matches whole names against a pattern.

    With `match_children`, paths under a match also pass. Raises re.error for an invalid pattern.
    """
    return compile_glob(_split_pattern(pattern), match_descendants=match_children)


def _split_pattern(pattern: str) -> list[str]:
    """Split a pattern into STAR, DIRECTORIES (`**/`), ANY (`**`) and one-character regexes.

    Raises re.error for an unclosed `[`.
    """
    segments: list[str] = []
    position = 0
    while position < len(pattern):
        char = pattern[position]
        position += 1
        if char == "*":
            if pattern[position : position + 1] != "*":
                segments.append(STAR)
                continue
            position += 1
            if pattern[position : position + 1] == "/":
                position += 1
                segments.append(DIRECTORIES)
            else:
                segments.append(GLOBSTAR)
        elif char == "?":
            segments.append("[^/]")
        elif char == "[":
            end = pattern.find("]", position + 1)
            if end < 0:
                raise re.error("missing ]", pattern, position)
            segments.append("[" + pattern[position:end].replace("[", "\\[") + "]")
            position = end + 1
        elif char == "\\" and position < len(pattern):
            segments.append(re.escape(pattern[position]))
            position += 1
        else:
            segments.append(re.escape(char))
    return segments

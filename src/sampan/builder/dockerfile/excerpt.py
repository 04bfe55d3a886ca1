"""An excerpt of a Dockerfile: the marked lines with their neighbours. Pure.

Dockerfile:4
--------------------
   3 |     COPY . /app
   4 | >>> RUN make
--------------------
"""

from collections.abc import Collection, Iterator, Sequence

_SEPARATOR = "-" * 20
_CONTEXT_LINES = 2  # lines before and after


def render_excerpt(name: str, lines: Sequence[str], marked: Collection[int]) -> Iterator[str]:
    """Yield the excerpt's lines; none if a marked number lies outside the file."""
    if not marked or min(marked) < 1 or max(marked) > len(lines):
        return
    first = max(1, min(marked) - _CONTEXT_LINES)
    last = min(len(lines), max(marked) + _CONTEXT_LINES)
    yield f"{name}:{min(marked)}"
    yield _SEPARATOR
    for number in range(first, last + 1):
        mark = ">>>" if number in marked else "   "
        yield f"{number:4} | {mark} {lines[number - 1]}".rstrip()
    yield _SEPARATOR

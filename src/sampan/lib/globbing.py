"""Glob matching without catastrophic backtracking.

Patterns are untrusted, and a regular expression with many wildcards is extremely slow on a near
match. Patterns with few wildcards become regular expressions. The others run as an NFA with one bit
per position, which advances one character at a time.

    elements   what one character must be, in order; position n is in front of element n
    loops      `*` and `**` keep a position active: `*` except on "/", `**` always
    skips      `**/` is nothing at all, or anything that ends in "/"

Callers such as builder/dockerfile/glob.py define the pattern syntax.
"""

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

_FEW_STARS = 2

Matcher = Callable[[str], bool]

STAR = "[^/]*"
ANY = ".*"
FOLDERS = "(?:.*/)?"
_STARS = frozenset({STAR, ANY, FOLDERS})


def match_parts(parts: Sequence[str], *, below: bool = False) -> Matcher:
    """Return a function that returns whether a whole name matches a pattern.

    `parts` are regular expressions of one character each, and STAR, ANY and FOLDERS. With
    `match_descendants`, names under a matching directory match too.
    """
    whole = re.compile("".join(parts) + (r"(?:/.*)?" if below else ""), re.DOTALL)
    if sum(part in _STARS for part in parts) <= _FEW_STARS:
        return lambda name: whole.fullmatch(name) is not None
    positions = Positions()
    for part in parts:
        positions.add(part)
    return lambda name: positions.match(name, below=below)


@dataclass(slots=True)
class Positions:
    """A pattern as bit masks of positions. `transitions` is a cache by character."""

    elements: list[re.Pattern[str] | None] = field(default_factory=list)
    narrow: int = 0  # loops on all but "/"
    wide: int = 0  # loops on everything
    skips: int = 0  # may advance by one or two positions without consuming a character
    moves: dict[str, int] = field(default_factory=dict)

    def add(self, part: str) -> None:
        """Append one part of a glob: a wildcard, or the regex for a single character."""
        here = 1 << len(self.elements)
        if part == STAR:
            self.narrow |= here
        elif part == ANY:
            self.wide |= here
        elif part == FOLDERS:
            self.skips |= here
            self.wide |= here << 1
            self.elements += [None, re.compile("/")]
        else:
            self.elements.append(re.compile(part, re.DOTALL))

    def match(self, name: str, *, below: bool) -> bool:
        """Return whether the glob matches `name` or, with `match_descendants`, a parent."""
        accepting = 1 << len(self.elements)
        present = self._follow_skips(1)
        for char in name:
            if below and char == "/" and present & accepting:
                return True
            stays = present & (self.wide if char == "/" else self.wide | self.narrow)
            present = self._follow_skips((present & self._find_moves(char)) << 1 | stays)
            if not present:
                return False
        return bool(present & accepting)

    def _follow_skips(self, present: int) -> int:
        """Add the positions reachable without consuming a character; skips may be chained."""
        while (skipping := present & self.skips) and (
            more := (skipping << 1 | skipping << 2) & ~present
        ):
            present |= more
        return present

    def _find_moves(self, char: str) -> int:
        """Return the mask of the positions whose element matches `char`."""
        known = self.moves.get(char)
        if known is None:
            known = sum(
                1 << index
                for index, element in enumerate(self.elements)
                if element is not None and element.fullmatch(char)
            )
            self.moves[char] = known
        return known

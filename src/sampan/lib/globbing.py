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

_MAX_REGEX_WILDCARDS = 2

Matcher = Callable[[str], bool]

STAR = "[^/]*"
GLOBSTAR = ".*"
DIRECTORIES = "(?:.*/)?"
_WILDCARDS = frozenset({STAR, GLOBSTAR, DIRECTORIES})


def compile_glob(parts: Sequence[str], *, match_descendants: bool = False) -> Matcher:
    """Return a function that returns whether a whole name matches a pattern.

    `parts` are regular expressions of one character each, and STAR, ANY and DIRECTORIES. With
    `match_descendants`, names under a matching directory match too.
    """
    regex = re.compile("".join(parts) + (r"(?:/.*)?" if match_descendants else ""), re.DOTALL)
    if sum(part in _WILDCARDS for part in parts) <= _MAX_REGEX_WILDCARDS:
        return lambda name: regex.fullmatch(name) is not None
    automaton = GlobAutomaton()
    for part in parts:
        automaton.add(part)
    return lambda name: automaton.match(name, match_descendants=match_descendants)


@dataclass(slots=True)
class GlobAutomaton:
    """A pattern as bit masks of positions. `transitions` is a cache by character."""

    elements: list[re.Pattern[str] | None] = field(default_factory=list)
    star_loops: int = 0  # loops on all but "/"
    globstar_loops: int = 0  # loops on everything
    skips: int = 0  # may advance by one or two positions without consuming a character
    transitions: dict[str, int] = field(default_factory=dict)

    def add(self, part: str) -> None:
        """Append one part of a glob: a wildcard, or the regex for a single character."""
        bit = 1 << len(self.elements)
        if part == STAR:
            self.star_loops |= bit
        elif part == GLOBSTAR:
            self.globstar_loops |= bit
        elif part == DIRECTORIES:
            self.skips |= bit
            self.globstar_loops |= bit << 1
            self.elements += [None, re.compile("/")]
        else:
            self.elements.append(re.compile(part, re.DOTALL))

    def match(self, name: str, *, match_descendants: bool) -> bool:
        """Return whether the glob matches `name` or, with `match_descendants`, a parent."""
        accepting = 1 << len(self.elements)
        active = self._follow_skips(1)
        for char in name:
            if match_descendants and char == "/" and active & accepting:
                return True
            looping = active & (
                self.globstar_loops if char == "/" else self.globstar_loops | self.star_loops
            )
            active = self._follow_skips((active & self._get_transitions(char)) << 1 | looping)
            if not active:
                return False
        return bool(active & accepting)

    def _follow_skips(self, active: int) -> int:
        """Add the positions reachable without consuming a character; skips may be chained."""
        while (skipping := active & self.skips) and (
            reached := (skipping << 1 | skipping << 2) & ~active
        ):
            active |= reached
        return active

    def _get_transitions(self, char: str) -> int:
        """Return the mask of the positions whose element matches `char`."""
        mask = self.transitions.get(char)
        if mask is None:
            mask = sum(
                1 << index
                for index, element in enumerate(self.elements)
                if element is not None and element.fullmatch(char)
            )
            self.transitions[char] = mask
        return mask

"""Patterns match as the regular expressions that they stand for, however many stars they have."""

import re

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sampan.builder.dockerfile import glob
from sampan.builder.dockerfile.glob import make_matcher
from sampan.lib.globbing import GlobAutomaton

PIECES = st.sampled_from(["a", "b", "/", "*", "**", "**/", "?", "[ab]", "[^a]", "\\*"])


@pytest.mark.parametrize(
    ("pattern", "name"), [("*a" * 14 + "*b", "a" * 250), ("**/a/" * 12 + "b", "a/" * 400)]
)
def test_matching_with_many_wildcards_terminates(pattern, name):
    """A search that backtracks would take years."""
    assert not make_matcher(pattern, match_children=True)(name)


@settings(max_examples=400)
@given(st.lists(PIECES, max_size=8).map("".join), st.text("ab/c*", max_size=9), st.booleans())
def test_both_matching_algorithms_agree(pattern, name, below):
    parts = glob._split_pattern(pattern)
    positions = GlobAutomaton()
    for part in parts:
        positions.add(part)
    wanted = re.compile("".join(parts) + (r"(?:/.*)?" if below else ""), re.DOTALL)
    assert positions.match(name, match_descendants=below) == (wanted.fullmatch(name) is not None)

"""Patterns are read as people mean them, and take no time whatever is written."""

import re
from fnmatch import fnmatchcase

import pytest

from sampan.hub.retention.patterns import BadTagPattern, check_pattern, matches_any

TAGS = [
    *("v1", "v1.2", "v10", "1.2.3", "3.1", "30", "dev", "latest", "1.0-RELEASE", "a", "aab", "v"),
    *("nightly-20260102", "edge-1"),
]
SHELL = ["v*", "*-RELEASE", "3.*", "1.?.3", "[0-9]*", "v[0-9]*", "v[0-9]?", "latest", "*", "[!v]*"]
WHOLE = [
    *("v.*", ".*-RELEASE", r"[0-9]+\.[0-9]+\.[0-9]+", "(nightly|edge)-.*", r"v?\d+(\.\d+)*"),
    *("(?:a|b){2,3}", "[^v].*", r"[\w.-]+", "(a?){3}b", ".*", "latest|dev", "(a+)+b"),
]


def list_matches(text):
    check_pattern(text)
    return [tag for tag in TAGS if matches_any(tag, [text])]


@pytest.mark.parametrize("text", SHELL)
def test_glob_patterns_match_as_in_a_shell(text):
    assert list_matches(text) == [tag for tag in TAGS if fnmatchcase(tag, text)]


@pytest.mark.parametrize("text", WHOLE)
def test_an_unambiguous_regex_needs_no_slashes(text):
    assert list_matches(text) == [tag for tag in TAGS if re.fullmatch(text, tag, re.ASCII)]


@pytest.mark.parametrize("text", ["^v", r"\d$", "^v1$", "^(v|d)", "/v/", r"/\d$/", "/^3.+$/"])
def test_a_regex_in_slashes_or_with_an_anchor_matches_by_search(text):
    assert list_matches(text) == [tag for tag in TAGS if re.search(text.strip("/"), tag)]


@pytest.mark.parametrize("text", ["(a+)+$", "(a|a)*b", "(.*)*(.*)*(.*)*x"])
def test_malicious_patterns_terminate(text):
    assert not matches_any(127 * "a" + "!", [text])


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("latest,dev", "a separate pattern"),
        ("crew/app", "tags can't contain '/'"),
        ("app:v*", "tags can't contain ':'"),
        ("-rc*", r"did you mean \*-rc\*"),
        ("/^v*$/", r"did you mean /\^v\.\*\$/\?"),
        ("(v*|dev)", r"v\* in a regular expression matches v, vv, vvv"),
    ],
)
def test_likely_mistakes_are_refused_with_a_hint(text, reason):
    with pytest.raises(BadTagPattern) as caught:
        check_pattern(text)
    assert re.search(reason, f"{caught.value.message} ({caught.value.hint})")


@pytest.mark.parametrize(
    "text",
    ["", "(", ")", "a)", "[", "+", r"(a)\1", "(?=a)", "a{3,2}", "[z-a]", "a\x1b", 201 * "a"],
)
def test_invalid_patterns_are_refused(text):
    with pytest.raises(BadTagPattern):
        check_pattern(text)

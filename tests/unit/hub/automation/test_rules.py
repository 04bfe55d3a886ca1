"""Rules of automated builds: sources, tags, paths, and what is refused."""

import pytest

from sampan.errors import InvalidArgument
from sampan.hub.automation.builds.queue import BuildStatus
from sampan.hub.automation.builds.rules import (
    DEFAULT_RULE,
    BadBuildRule,
    BuildRule,
    SourceRef,
    check_rule,
    list_matches,
    make_image_tag,
    parse_ref,
)
from sampan.hub.automation.builds.sources import parse_arguments


def tag(source, docker_tag, name, kind="branch", about="branch"):
    return make_image_tag(BuildRule(about, source, docker_tag), SourceRef(kind, name))


def test_a_rule_matches_branches_or_tags():
    for kind in ("branch", "tag"):
        check_rule(BuildRule(kind, "x", "y"))
        assert tag("x", "y", "x", kind, about=kind) == "y"
    assert tag("x", "y", "x", kind="tag") is None


@pytest.mark.parametrize(
    ("source", "meant", "others"),
    [
        ("main", "main", "mainly"),
        ("/^ma.n$/", "main", ""),
        ("/rel/", "a-release", ""),
        ("/^rel/", "release", "a-release"),
        ("release/*", "release/1.0", "release a+b aab"),
        ("a+b", "a+b", "release/1.0 release aab"),
    ],
)
def test_a_source_is_a_pattern_as_for_tags(source, meant, others):
    assert [name for name in (meant, *others.split()) if tag(source, "t", name) == "t"] == [meant]


def test_tags_are_made_of_the_ref_and_its_groups():
    assert tag("/.*/", "{sourceref}", "v1.2") == "v1.2"
    assert tag("/^v([0-9]+)\\.([0-9]+)$/", "r-{\\1}_{\\2}", "v10.4") == "r-10_4"
    assert tag("/^" + "(.)" * 9 + "$/", "{\\9}{\\1}", "abcdefghi") == "ia"
    assert tag("/^(a)?b$/", "x{\\1}", "b") == "x", "a group that took no part is empty"
    assert tag("/.*/", "{sourceref}", "feature/x") is None, "a slash is in no tag"


@pytest.mark.parametrize(
    ("given", "dockerfile", "context"),
    [
        ((), "Dockerfile", "/"),
        (("",), "Dockerfile", "/"),
        (("/",), "Dockerfile", "/"),
        (("./a/Df",), "a/Df", "/"),
        (("Df", "a//b/"), "Df", "/a/b"),
        (("sub/dir/Df", ""), "Df", "/sub/dir"),
    ],
)
def test_paths_are_normalized_once(given, dockerfile, context):
    rule = check_rule(BuildRule("branch", "x", "y", *given))
    assert (rule.dockerfile, rule.build_context) == (dockerfile, context)
    assert check_rule(rule) == rule


@pytest.mark.parametrize(
    "rule",
    [
        BuildRule("commit", "x", "y"),
        *(BuildRule("branch", source, "t") for source in ("", "-x", "a b", "a\\b")),
        *(BuildRule("branch", "x", name) for name in ("{\\1}", "a b", "", "x/y", ".a", "a" * 200)),
        *(BuildRule("branch", "x", "y", path) for path in ("../x", "a/../../x")),
        BuildRule("branch", "x", "y", "Df", "/a/../.."),
    ],
)
def test_rules_that_are_refused(rule):
    with pytest.raises(BadBuildRule):
        check_rule(rule)


def test_defaults_and_states_match_docker_hub():
    assert (DEFAULT_RULE.autobuild, DEFAULT_RULE.build_caching) == (True, True)
    for name, expected in (("main", "latest"), ("master", "latest"), ("x", None)):
        assert make_image_tag(DEFAULT_RULE, SourceRef("branch", name)) == expected
    assert {"pending", "in progress", "success", "failed"} <= {
        status.value for status in BuildStatus
    }


def test_build_arguments():
    assert parse_arguments("A=1\n\n B_2=x=y \n") == {"A": "1", "B_2": "x=y"}
    for wrong in ("A", "1A=2", "A B=1", "=x"):
        with pytest.raises(InvalidArgument, match="NAME=value"):
            parse_arguments(wrong)


# rows about what isn't offered here: docs/reference/hub-automation.md says so


def test_a_tag_is_built_once_by_the_first_matching_rule():
    first = BuildRule("branch", "main", "latest")
    second = BuildRule("branch", "/main/", "latest")
    other = BuildRule("branch", "/^(main)$/", "{\\1}-x")
    matches = list_matches([first, second, other], SourceRef("branch", "main"))
    assert matches == [(first, "latest"), (other, "main-x")]


@pytest.mark.parametrize("expression", ["/(a/", "/[/", "/(?<=x)y/", "/(a)\\1/"])
def test_expressions_that_can_t_be_used(expression):
    with pytest.raises(BadBuildRule, match="isn't a regular expression"):
        check_rule(BuildRule("branch", expression, "t"))


def test_a_regular_expression_cannot_hang_the_hub():
    """This takes a backtracking matcher longer than the universe."""
    assert tag("/^(a+)+$/", "t", "a" * 200 + "!") is None
    assert tag("/^(([a-z])+.)+[A-Z]([a-z])+$/", "t", "a" * 250) is None


def test_refs():
    assert parse_ref("refs/heads/a/b") == SourceRef("branch", "a/b")
    assert parse_ref("refs/tags/v1") == SourceRef("tag", "v1")
    assert parse_ref("refs/pull/1/head") is None
    assert parse_ref("refs/heads/") is None
    assert parse_ref("refs/heads/a\nb") is None, "no line of a log"
    assert SourceRef("tag", "v1").qualified_name == "refs/tags/v1"

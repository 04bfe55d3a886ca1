import pytest

from sampan.oci.tags import compile_rule, decide_keep_update, diagnose_rule, list_allowed_tags


def choose(rule, tag, offered):
    return [tag, *list_allowed_tags(compile_rule(rule, tag), tag, [tag, *offered])][-1]


@pytest.mark.parametrize(
    ("rule", "tag", "offered", "chosen"),
    [
        (r"/v2\..*/", "v2.0.0", "v2.0.0-rc2 v2.0.0-beta.9", "v2.0.0"),
        (r"/.*/", "3.13.0a9", "3.13.0b1 3.13.0rc1 3.13.0.dev4", "3.13.0rc1"),
        (r"/1\..*/", "2.1.0", "1.9.0", "2.1.0"),
        ("minor", "v2.0.0-rc1", "v2.0.0-rc10 v2.0.0-rc2 v2.1.0-rc1", "v2.0.0-rc10"),
        ("minor", "v2.0.0-rc1", "v2.0.0 v2.0.0-rc2", "v2.0.0"),
        ("patch", "1.0.0-RC.1-alpine", "1.0.0 1.0.0-alpine", "1.0.0-alpine"),
        ("patch", "4.0.14-ls290", "4.0.16-ls299 4.1.0-ls300 4.0.17-develop-ls9", "4.0.16-ls299"),
        ("patch", "4.0.14-ls290", "4.0.14-ls291 4.0.14-ls99", "4.0.14-ls291"),
        (
            "patch",
            "7.2.4-debian-12-r3",
            "7.2.5-debian-12-r0 7.2.6-debian-13-r0",
            "7.2.5-debian-12-r0",
        ),
        ("patch", "2.17.1-pg16", "2.17.2-pg17", "2.17.1-pg16"),
        ("minor", "16.4-bookworm", "16.10-bookworm 17.0-bookworm 16.11", "16.10-bookworm"),
    ],
)
def test_real_tag_schemes_get_patch_updates_and_never_downgrade(rule, tag, offered, chosen):
    assert choose(rule, tag, offered.split()) == chosen


@pytest.mark.parametrize(
    ("rule", "tag", "newer"),
    [
        ("patch", "16.4-bookworm", "16.10-bookworm"),
        ("minor", "16-alpine", "17-alpine"),
        ("patch", "1.27.0-alpine3.19", "1.27.4-alpine3.21"),
        ("minor", "2024.10.4-3e747d0", "2024.12.1-a0b1c2d"),
    ],
)
def test_a_rule_that_cannot_match_suggests_one_that_does(rule, tag, newer):
    assert choose(rule, tag, [newer]) == tag
    better = diagnose_rule(rule, tag, [tag, newer]).split()[-2]
    assert choose(better, tag, [newer]) == newer


def test_a_rule_that_works_gets_no_advice():
    assert (
        diagnose_rule("patch", "2.17.1-pg16", ["2.17.1-pg16", "2.17.1-pg17", "2.18.0-pg16"]) == ""
    )
    assert diagnose_rule(r"/v\d+/", "v1", ["v1"]) == ""
    assert "none of the registry's tags" in diagnose_rule(r"/v\d+/", "1.0", ["1.0"])


def test_the_highest_of_200_000_tags_is_found():
    offered = [f"commit-{number:x}" for number in range(200_000)] + ["v3.1.10", "v3.1.9"]
    assert choose("patch", "v3.1.0", offered) == "v3.1.10"


@pytest.mark.parametrize(
    ("wanted", "rule", "is_kept", "word"),
    [
        ("docker.io/library/app:1.0.0", "minor", True, "keeps"),
        ("app:1.0.0", "patch", False, "reverts"),
        ("app:1.0.0", "", False, "reverts"),
        ("app:1.1.0", "minor", False, ""),
        ("app:1.2.0", "minor", False, ""),
        ("app", "digest", False, ""),
        ("other:1.0.0", "minor", False, ""),
    ],
)
def test_a_newer_tag_is_kept_or_the_downgrade_is_reported(wanted, rule, is_kept, word):
    kept, text = decide_keep_update(wanted, "app:1.1.0", [rule])
    assert (kept, text.partition(" ")[0]) == (is_kept, word)

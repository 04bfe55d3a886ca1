"""Each rule: what breaks it, what doesn't, and how the check directive chooses."""

import re

import pytest

from sampan.builder.dockerfile.bases import BadBase, check_bases
from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.builder.dockerfile.lint import lint
from sampan.builder.dockerfile.rules import BadCheck, LintRule, parse_checks
from sampan.builder.dockerfile.stages import parse_dockerfile
from unit.builder.tables import read_table

EXPERIMENTAL = "# check=experimental=all\n"


def list_warnings(text, given=None, excluded=None):
    linted = lint(parse_dockerfile(text), given, excluded=excluded)
    return [
        (warning.rule.name, warning.where.first_line, warning.message)
        for warning in linted.warnings
    ]


@pytest.mark.parametrize(("text", "rule", "line", "message"), read_table("lint-rules.txt"))
def test_rule(text, rule, line, message):
    assert list_warnings(text) == [(rule, int(line), message)]


@pytest.mark.parametrize(
    "text",
    [
        "FROM a AS base\nRUN x\n",
        "from a as base\nrun x\n",
        "ARG V=1\nFROM a:$V\n",
        "arg x=1\narg y=1\nFROM a\n",
        "FROM a AS b\nWORKDIR /x\nFROM b\nWORKDIR y\n",
        "FROM --platform=$BUILDPLATFORM a\n",
        "FROM --platform=linux/arm64 a AS build-arm64\n",
        "FROM a\nWORKDIR /x\nWORKDIR y\n",
        'FROM a\nCMD ["x"]\nFROM b\nCMD ["y"]\n',
        "FROM a\nENV PUBLIC_KEY=x MONKEY=y\n",
        "FROM a\nEXPOSE 80/tcp 90-91/udp $PORT/${PROTO:-tcp}\n",
        "# wrong words\nFROM a AS x\n",
        f"{EXPERIMENTAL}# x is good\nFROM a AS x\n# y too\nARG y\n\n# far\n#\nARG z\n",
        'FROM a\nSHELL ["/bin/bash", "-c"]\nCMD x $HOME\n',
        'FROM a AS b\nSHELL ["/bin/bash", "-c"]\nFROM b\nENTRYPOINT x\n',
        'FROM a\nWORKDIR "/app"\n',
        "ARG V\nFROM name:prefix-$V\n",
        "FROM a\nARG DOCKER_AUTH_VERSION\nENV TOKEN_FILE=/x\n",
    ],
)
def test_a_clean_dockerfile_has_no_warnings(text):
    assert list_warnings(text) == []


def test_copies_of_ignored_files():
    excluded = IgnoreRules("secret\n*.log").is_excluded
    text = (
        "FROM a\nCOPY secret a.log *.log ./b /\nADD --chown=1 secret/x /\nCOPY --from=x secret /\n"
    )
    told = [(rule, line) for rule, line, _ in list_warnings(text, excluded=excluded)]
    assert told == [("CopyIgnoredFile", line) for line in (2, 2, 2, 3)]


def test_the_check_directive_and_build_arg_select_rules():
    text = "FROM a AS B\nMAINTAINER x\n"
    [(rule, *_)] = list_warnings("# check=skip=StageNameCasing\n" + text)
    assert rule == "MaintainerDeprecated"
    assert list_warnings("# check=skip=all\n" + text) == []
    given = {"BUILDKIT_DOCKERFILE_CHECK": "skip=MaintainerDeprecated"}
    assert [warning[0] for warning in list_warnings("# check=skip=all\n" + text, given)] == [
        "StageNameCasing"
    ]
    assert lint(parse_dockerfile("# check=skip=A;error=true\n" + text)).is_error
    assert not lint(parse_dockerfile(text)).is_error


@pytest.mark.parametrize("text", ["x", "skip", "error=perhaps", "nosuch=1"])
def test_unreadable_check(text):
    with pytest.raises(BadCheck):
        parse_checks(text)


def test_every_rule_has_a_valid_message_template_and_a_description():
    for rule in LintRule:
        assert rule.template.format("a", "b", "c")
        assert rule.description


@pytest.mark.parametrize(
    ("ignored", "source", "warned"),
    [
        ("*\n", ".", True),
        ("a\n", ".", False),
        ("*\n!src\n", ".", False),
        ("*\n!src\n", "src", False),
        ("src\n", "./src/", True),
    ],
)
def test_ignored_files_are_reported_only_when_certain(ignored, source, warned):
    excluded = IgnoreRules(ignored).lint_predicate
    names = [rule for rule, *_ in list_warnings(f"FROM a\nCOPY {source} /x\n", excluded=excluded)]
    assert names == ["CopyIgnoredFile"] * warned


def test_skip_all_keeps_explicitly_enabled_rules():
    checks = parse_checks("skip=all;experimental=all")
    assert {rule for rule in LintRule if checks.is_enabled(rule)} == {
        rule for rule in LintRule if rule.experimental
    }


def test_undefined_variables_of_a_file_that_is_only_checked():
    text = (
        "FROM known AS a\nARG X=$Y\nENV A=$X B=$OWN\nCOPY $C ${D:-d} $A /$PATH\n"
        "FROM a\nWORKDIR /$A$E\nFROM unknown\nWORKDIR /$F\nFROM scratch\nLABEL a=$A\n"
        "FROM scratch\nEXPOSE $P\nARG Z=$Z R=rel\nWORKDIR $R\n"
    )
    environments = {"known": {"OWN": "1"}}
    linted = lint(parse_dockerfile(text), environment_of=environments.get)
    told = [
        (warning.where.first_line, *re.findall(r"'(\$\w)'", warning.message))
        for warning in linted.warnings
    ]
    assert told == [(2, "$Y"), (4, "$C"), (4, "$D"), (6, "$E"), (10, "$A"), (13, "$Z"), (14,)]


def test_a_check_comment_applies_only_to_the_next_instruction():
    text = (
        "FROM a\n# check=skip=SecretsUsedInArgOrEnv // a name only\nENV password=x\n"
        "# check=nosuch\nENV token=y\n# check=experimental=all\n# wrong\nARG z\n"
    )
    told = [(rule, line) for rule, line, _ in list_warnings(text)]
    assert told == [("SecretsUsedInArgOrEnv", 5), ("InvalidDefinitionDescription", 8)]


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("ARG V\nFROM a:$V\n", 'failed to parse stage name "a:": invalid reference format'),
        ("ARG V\nFROM $V\n", "base name ($V) should not be blank"),
    ],
)
def test_a_check_reports_missing_base_images(text, reason):
    with pytest.raises(BadBase) as caught:
        check_bases(parse_dockerfile(text), {})
    assert caught.value.message == reason
    check_bases(parse_dockerfile(text), {"V": "1"})
    check_bases(parse_dockerfile(f"FROM {'a' * 64}"), {})


def test_an_argument_that_a_build_would_refuse_hides_no_warnings():
    file = parse_dockerfile("FROM scratch\nARG A=${B:?missing}\nMAINTAINER $A\n")
    linted = lint(file, environment_of=lambda _: {})
    rules = [warning.rule.name for warning in linted.warnings]
    assert rules == ["UndefinedVar", "MaintainerDeprecated"]

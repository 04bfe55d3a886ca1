"""Each command that Docker lacks has examples in its help, and the real grammar takes them."""

import re
import runpy

import pytest

from arch.sources import ROOT

# pytest finds the fixture `_parse_only` by its imported name.
from arch.test_document_commands import _parse_only, list_complaints, list_ours  # noqa: F401
from sampan.cli.command_table import EXTRA_NAMES
from sampan.cli.commands.help.examples import read_examples
from sampan.cli.commands.help.label_texts import LABEL_TEXTS
from sampan.cli.commands.help.sections import LABELS_BY_COMMAND, format_help_sections
from sampan.wire.extensions.labels import KNOWN_LABELS, PREFIX, check_labels, read_labels

DOCKER_GROUPS = "builder buildx container context image manifest plugin stack swarm system"
DOCKER_VERBS = {
    "": "attach build commit completion cp create diff events exec export history images import "
    "info inspect kill load login logout logs pause port ps pull push rename restart rm rmi run "
    "save search start stats stop tag top unpause update version wait "
    "compose config network node secret service volume",
    "compose": "attach build commit config cp create down events exec export images kill logs ls "
    "pause port ps pull push restart rm run scale start stats stop top unpause up version volumes "
    "wait watch",
    "config": "create inspect ls rm",
    "network": "connect create disconnect inspect ls prune rm",
    "node": "demote inspect ls promote ps rm update",
    "secret": "create inspect ls rm",
    "service": "create inspect logs ls ps rm rollback scale update",
    "volume": "create inspect ls prune rm",
}


def is_dockers(words):
    group, _, verb = " ".join(words).rpartition(" ")
    return words[0] in DOCKER_GROUPS.split() or verb in DOCKER_VERBS.get(group, "").split()


@pytest.fixture(scope="module")
def pages():
    """The functions that make the manual pages."""
    return runpy.run_path(str(ROOT / "packaging" / "help_pages.py"))


@pytest.fixture(scope="module")
def helps(pages):
    return pages["collect_help"]()


def test_each_sampan_specific_command_shows_two_examples(pages, helps):
    ours = [words for words in helps if words and not is_dockers(words)]
    assert {("backup", "ls"), ("daemon",), ("hub", "user", "add"), ("job",)} <= set(ours)
    for words in ours:
        name = " ".join(words)
        lines = pages["read_sections"](helps[words]).get("Examples", [])
        commands = [line for line in lines if line.startswith("  sampan ")]
        assert len(commands) >= 2, f"{name}: add examples to cli/commands/help/examples.py"
        assert any(f" {EXTRA_NAMES.get(name, name)} " in f"{line} " for line in commands), name


def test_the_parser_accepts_each_example():
    for name, lines in read_examples().items():
        assert all(line.startswith("# ") for line in lines[::2]), name
        commands = lines[1::2]
        assert len([*list_ours(*commands)]) == len(commands), name
        assert [*list_complaints(*commands)] == []


def test_the_labels_in_examples_are_valid():
    text = "\n".join(line for lines in read_examples().values() for line in lines)
    labels = dict(re.findall(r"(org\.sampan\.\S+)=(\S+)", text))
    assert labels
    for key, value in read_labels(labels).items():
        assert check_labels({key: value}, KNOWN_LABELS[key].object_types[0]) == []


def test_all_examples_and_labels_are_shown(helps):
    for name in {*read_examples(), *LABELS_BY_COMMAND}:
        assert format_help_sections(name) in helps[tuple(name.split())], name
    everything = "".join(helps.values())
    assert [name for name in LABEL_TEXTS if f"\n  {PREFIX}{name}=" not in everything] == []


def test_no_line_of_example_or_label_help_looks_like_a_flag(pages):
    for name in {*read_examples(), *LABELS_BY_COMMAND}:
        assert pages["FLAG"].findall(format_help_sections(name)) == [], name


def test_a_manual_page_has_labels_and_examples_that_can_be_copied(pages, helps):
    page = "\n".join(pages["render_page"](("job", "create"), helps, "1.0"))
    assert '.SH "LABELS"\n.TP\n.B \\&org.sampan.alerts=false\n\\&Set to false to' in page
    assert ".nf\n\\&sampan job create \\-\\-schedule \\(aq30 3 * * *\\(aq \\-v data" in page

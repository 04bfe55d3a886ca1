"""The table of labels, their texts, their page and the code that reads them agree."""

import re

import pytest

from arch import labels_page
from arch.sources import ROOT
from sampan.cli.commands.help.label_texts import INTERNAL_LABELS, LABEL_TEXTS, REPLACEMENTS
from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.model.label_checks import EXTENSION_KEYS
from sampan.compose.model.updates import read_update_settings
from sampan.errors import InvalidArgument
from sampan.wire.extensions.labels import (
    DOMAIN_LOGIN,
    KNOWN_LABELS,
    PREFIX,
    UPDATE_SETTING,
    check_labels,
)

_NAME = r"([a-z][a-z0-9.-]*)"
_WRITTEN = re.compile(rf"org\.sampan\.{_NAME}")
_CONSTANTS = {"PREFIX": PREFIX, "UPDATE_SETTING": UPDATE_SETTING}
_BEGINNINGS = {f"{PREFIX}scale", f"{PREFIX}proxy", f"{PREFIX}proxy-protocol"}  # of several labels


def list_labels(source):
    """Return the labels that a source file writes out, or joins to a constant of the table."""
    labels = {PREFIX + name for name in _WRITTEN.findall(source)}
    if "from sampan.wire.extensions.labels import" in source:
        for constant, start in _CONSTANTS.items():
            joined = re.findall(rf"\b{constant}(?:\}}| \+ \"){_NAME}", source)
            labels |= {start + name for name in joined}
    return {label.rstrip(".") for label in labels}


def test_every_label_that_the_code_reads_is_in_the_table():
    read = set()
    for path in (ROOT / "src" / "sampan").rglob("*"):
        if path.suffix in {".py", ".html"}:
            read |= list_labels(path.read_text())
    assert len(read) > 25
    assert read - KNOWN_LABELS.keys() - _BEGINNINGS == set(), (
        "add a row to KNOWN in wire/extensions/labels.py"
    )


@pytest.mark.parametrize(
    ("code", "label"),
    [
        ('labels.get("org.sampan.sail")', "org.sampan.sail"),
        ('labels.get(f"{PREFIX}sail.size")', "org.sampan.sail.size"),
        ('labels.get(UPDATE_SETTING + "sail")', "org.sampan.update.sail"),
    ],
)
def test_a_label_in_the_code_is_found(code, label):
    assert list_labels(f"from sampan.wire.extensions.labels import PREFIX\n{code}") == {label}


def test_each_label_has_a_description():
    explained = {PREFIX + name for name in LABEL_TEXTS | INTERNAL_LABELS}
    assert explained == KNOWN_LABELS.keys(), "explain it in cli/commands/help/label_texts.py"


def test_examples_and_defaults_are_valid():
    for name, text in LABEL_TEXTS.items():
        label = PREFIX + name
        if label != DOMAIN_LOGIN:  # its example is a form, so that nobody copies a known password
            for value in filter(None, (text.example, text.default)):
                assert check_labels({label: value}, KNOWN_LABELS[label].object_types[0]) == []


def test_the_page_has_the_keys_that_compose_takes(tmp_path):
    assert set(labels_page.SHORT_KEYS) == set(EXTENSION_KEYS)
    file = tmp_path / "compose.yaml"
    file.write_text("services: {web: {image: a, x-sampan: {update: {sail: 1}}}}")
    project = load_project(LoadOptions(files=(str(file),), project_name="shop"))
    with pytest.raises(InvalidArgument, match="sail is not one of ") as refusal:
        read_update_settings(project, project.services["web"])
    taken = refusal.value.message.partition(" is not one of ")[2].split(", ")
    assert {f"update.{key}" for key in taken} == REPLACEMENTS.keys()


def test_the_page_is_up_to_date():
    hint = "run `PYTHONPATH=tests python -m arch.labels_page --write`"
    assert labels_page.make_tables() in labels_page.PAGE.read_text(), hint

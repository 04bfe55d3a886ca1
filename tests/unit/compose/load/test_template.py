"""The forms of a variable that tests/contract/compose/corpus/11-interpolation doesn't have."""

import pytest

from sampan.compose.load.template import (
    BadInterpolation,
    RequiredVariableMissing,
    list_references,
    substitute,
)

VALUES = {"SET": "value", "EMPTY": "", "A1": "x"}
DEEP = "${A:-" * 60 + "}" * 60


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("$$SET $$", "$SET $"),
        ("${SET:-d}", "value"),
        ("${UNSET+r}", ""),
        ("${EMPTY?why}", ""),
        ("${UNSET:-${EMPTY:-${SET}}}", "value"),
        ("${UNSET:-}", ""),
        ("${UNSET:-{}}", "{}"),
        ("cost 5$ or $5", "cost 5$ or $5"),
        ("${SET}${A1}", "valuex"),
        ("${UNSET:-$SET}-", "value-"),
    ],
)
def test_every_form(text, result):
    assert substitute(text, VALUES.get) == result


def test_unset_names_without_default_are_reported():
    names = []
    substitute("$A ${B} ${C:-x} $SET ${D:-$E}", VALUES.get, names.append)
    assert names == ["A", "B", "E"]


@pytest.mark.parametrize("text", ["${", "${}", "${A", "${A:}", "${A!b}", "${1}", "x${A b}", DEEP])
def test_unterminated_and_too_deeply_nested_references_are_refused(text):
    with pytest.raises(BadInterpolation):
        substitute(text, VALUES.get)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("${UNSET:?say $SET}", "required variable UNSET is missing a value: say value"),
        ("${EMPTY:?}", "required variable EMPTY is missing a value"),
        ("${UNSET?gone}", "required variable UNSET is missing a value: gone"),
    ],
)
def test_missing_required_variables_report_their_message(text, message):
    with pytest.raises(RequiredVariableMissing) as caught:
        substitute(text, VALUES.get)
    assert caught.value.message == message


def test_references_in_defaults_are_found():
    assert not list(list_references("$A ${B:-${C:?x}} $$D ${E"))
    references = [
        (reference.name, reference.operator)
        for reference in list_references("$A ${B:-${C:?x}} $$D")
    ]
    assert references == [("A", ""), ("B", ":-"), ("C", ":?")]

"""--call: how the question is read and its answer shown."""

import pytest

from sampan.cli.building.calls import parse_call, print_call_result

ANSWER = {
    "result.json": '{"warnings": [{}]}\n',
    "result.txt": "TARGET   DESCRIPTION\n",
    "result.statuscode": "1",
}


@pytest.mark.parametrize("text", ["build", "", "build,format=json"])
def test_call_build_is_not_a_subrequest(text):
    assert parse_call(text) is None


@pytest.mark.parametrize("text", ["nonsense", "check,outline", "check,colour=red"])
def test_unknown_call_methods_are_refused(text):
    with pytest.raises(ValueError, match=r"is not one of|invalid field"):
        parse_call(text)


@pytest.mark.parametrize(
    ("text", "shown", "status"),
    [
        ("targets", "TARGET   DESCRIPTION\n", 1),
        ("check", "TARGET   DESCRIPTION\n\nCheck complete, 1 warning has been found!\n", 1),
        ("check,format=json", '{"warnings": [{}]}\n', 1),
        ("outline,ignorestatus=true", "TARGET   DESCRIPTION\n", 0),
    ],
)
def test_results_are_shown_in_the_requested_format(capsys, text, shown, status):
    assert print_call_result(parse_call(text), ANSWER) == status
    assert capsys.readouterr().out == shown

import pytest

from sampan.compose.load.errors import BadSyntax
from sampan.compose.load.yamltree import parse_plain_scalar, read_documents


def read(text):
    return next(iter(read_documents(text, "f.yaml")))


def test_unquoted_scalars_follow_yaml_1_2():
    values = {"True": True, "false": False, "~": None, "Null": None}
    values |= {"0755": 493, "0o17": 15, "0x1F": 31, "0b101": 5, "1_000": 1000, "-5": -5}
    values |= {"08": 8.0, "1e3": 1000.0, ".5": 0.5}
    texts = ("yes", "on", "NO", "22:22", "1:30:00", "1.10.2", "2024-01-02", "-")
    for text, value in (values | {text: text for text in texts}).items():
        assert repr(parse_plain_scalar(text)) == repr(value)


def test_quoted_scalars_are_text():
    assert read("a: '1'\nb: \"true\"\nc: !!str 5\n").tree == {"a": "1", "b": "true", "c": "5"}


def test_explicit_keys_win_over_merged_ones_and_earlier_sources_over_later():
    document = read("x: &x {a: 1, b: 1}\ny: &y {b: 2, c: 2}\nz: {<<: [*x, *y], a: 0}\n")
    assert document.tree["z"] == {"a": 0, "b": 1, "c": 2}


def test_lines_are_known_for_keys_and_entries():
    document = read("services:\n  web:\n    ports:\n      - 80\n      - 81\n")
    assert document.lines_by_path["services", "web", "ports", "1"] == 5


def test_reset_drops_a_value_override_keeps_it_and_both_are_reported():
    document = read("a: {b: !reset null, c: !override [1]}\n")
    assert document.tree == {"a": {"c": [1]}}
    assert document.resets == [("a", "b"), ("a", "c")]


@pytest.mark.parametrize(
    ("text", "line", "problem"),
    [
        ("a: 1\nb: 2\na: 3\n", 3, 'mapping key "a" already defined at line 1'),
        ("a:\n\tb: 1\n", 2, "cannot start any token"),
        ("version: '2'\nservices:\nweb:\n  build: .\n   ports:\n", 5, "mapping values are not"),
        ("a: {1: b}\n", 1, "non-string key in a: 1"),
        ("a: *nobody\n", 1, "unknown anchor"),
        ("a: &x 1\nb: *nope\n", 2, "line 2, column 4: unknown anchor 'nope' referenced"),
        ("a: &a {b: *a}\n", 1, "contains itself"),
        ("a: {<<: 5}\n", 1, "map merge requires map"),
        ("a: !!int x\n", 1, "cannot decode `x` as a !!int"),
    ],
)
def test_errors_include_file_and_line(text, line, problem):
    with pytest.raises(BadSyntax) as caught:
        read(text)
    assert (caught.value.file, caught.value.line) == ("f.yaml", line)
    assert problem in caught.value.message


@pytest.mark.parametrize(
    ("form", "levels", "problem"),
    [
        ("[*X, *X, *X, *X, *X, *X, *X, *X, *X, *X]", 9, "excessive aliasing"),
        ("{<<: [*X, *X]}", 30, "excessive aliasing"),
        ("{<<: *X}", 400, "merged more than 200 deep"),
    ],
)
def test_aliases_cannot_blow_a_document_up(form, levels, problem):
    lines = [f"l{i}: &l{i} {form.replace('X', f'l{i - 1}')}" for i in range(1, levels)]
    with pytest.raises(BadSyntax, match=problem):
        read("\n".join(["l0: &l0 {x: 1}", *lines]))


def test_a_redefined_anchor_applies_to_later_aliases():
    text = "a: &x {k: 1}\nb: *x\nc: &x {k: 2}\nd: *x\ne: {<<: *x, l: 'yes'}\n"
    tree = read(text).tree
    assert (tree["b"], tree["d"], tree["e"]) == ({"k": 1}, {"k": 2}, {"k": 2, "l": "yes"})

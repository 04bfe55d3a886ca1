"""Expansion against the published vectors and the forms that they leave out."""

from pathlib import Path

import pytest

from sampan.builder.dockerfile.expand import ExpansionFailed, expand, expand_heredoc, expand_words

DATA = Path(__file__).parent.parent / "data"
ENVIRONMENT = {"PWD": "/home", "SHELL": "bash", "KOREAN": "한국어", "NULL": ""}


def read_lines(name):
    return [line for line in (DATA / name).read_text().splitlines() if line[:1] not in {"", "#"}]


def attempt(call, *given):
    try:
        return call(*given)
    except ExpansionFailed:
        return "error"


def test_expansion_vectors():
    rows = [
        list(map(str.strip, line.split("|"))) for line in read_lines("vectors-env-expansion.txt")
    ]
    expected = [(word, result) for platform, word, result in rows if platform in {"A", "U"}]
    assert [(word, attempt(expand, word, ENVIRONMENT)) for word, _ in expected] == expected != []


def test_word_splitting_vectors():
    variables = {}
    for line in read_lines("vectors-word-splitting.txt"):
        if line.startswith("ENV "):
            name, _, variables[name] = line.removeprefix("ENV ").lstrip().partition("=")
            continue
        word, _, expected = line.partition("|")
        words = "error" if expected.lstrip() == "error" else expected.lstrip().split(",")
        assert attempt(expand_words, word.strip(), variables) == words, line


@pytest.mark.parametrize(
    ("word", "expected"),
    [
        ("${p#*/}", "b/c.tar.gz"),
        ("${p##*/}", "c.tar.gz"),
        ("${p%.*}", "a/b/c.tar"),
        ("${p%%.*}", "a/b/c"),
        ("${p/b/x}", "a/x/c.tar.gz"),
        ("${p//a/X}", "X/b/c.tXr.gz"),
        ("${p/a*r/Z}", "Z.gz"),
        ("${p#\\*}", "a/b/c.tar.gz"),
        ("${nope#x}", ""),
        ("${nope-d}${empty-d}${empty+e}", "de"),
    ],
)
def test_trimming_and_replacing(word, expected):
    assert expand(word, {"p": "a/b/c.tar.gz", "empty": ""}) == expected


def test_backtick_escape():
    assert expand("`$PWD c:\\x", ENVIRONMENT, "`") == "$PWD c:\\x"


@pytest.mark.parametrize(
    ("word", "message"),
    [
        ("${x:?msg}", '"${x:?msg}": x: msg'),
        ("${x?}", '"${x?}": x: is not allowed to be unset'),
        ("${x!y}", "\"${x!y}\": missing ':' in substitution"),
        ('"b', '"\\"b": unexpected end of statement while looking for matching double-quote'),
    ],
)
def test_message_names_the_word(word, message):
    with pytest.raises(ExpansionFailed) as caught:
        expand(word, {})
    assert caught.value.message == f"failed to process {message}"


@pytest.mark.parametrize(
    ("body", "written"),
    [
        ('"quotes"\n', '"quotes"\n'),
        ("\\\n", "\n"),
        ("\\\\\n", "\\\n"),
        ("\\$A\n", "$A\n"),
        ('\\.php$ { "a\\"b$A" }\n', '.php$ { "a"b1" }\n'),
    ],
)
def test_here_documents_as_buildkit_writes_them(body, written):
    assert expand_heredoc(body, {"A": "1"}) == written

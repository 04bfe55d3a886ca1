"""Log lines, whatever clients put into names."""

import logging
import sys

import pytest

from sampan.lib.log import TextFormatter, fields

FORGED = "net\n2026-12-22T10:00:00.000 INFO sampan.daemon forged"


def record(message, *arguments, exc_info=None):
    return logging.LogRecord("sampan.x", logging.INFO, "", 0, message, arguments, exc_info)


@pytest.mark.parametrize(
    ("value", "written"),
    [
        ("plain", "name=plain"),
        ("", "name="),
        ("two words", "name='two words'"),
        ("a\nb", r"name='a\nb'"),
        ("a\rb", r"name='a\rb'"),
        ("a\x1b[2Jb", r"name='a\x1b[2Jb'"),
        ("a\u2028b\x85", r"name='a\u2028b\x85'"),
        ("größe", "name=größe"),
    ],
)
def test_values_that_could_be_mistaken_are_quoted(value, written):
    assert fields("network created", name=value) == f"network created {written}"


def test_a_record_is_one_line_whoever_wrote_it():
    line = TextFormatter().format(record("request failed what=%s", FORGED))
    assert line.endswith(r"what=net\n2026-12-22T10:00:00.000 INFO sampan.daemon forged")
    assert "\n" not in line


def test_lines_of_a_traceback_dont_look_like_ours():
    try:
        raise ValueError(FORGED)
    except ValueError:
        text = TextFormatter().format(record("request failed", exc_info=sys.exc_info()))
    first, *others = text.split("\n")
    assert first.endswith("request failed")
    assert others
    assert all(line.startswith("  ") for line in others)

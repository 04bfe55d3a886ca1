"""The frontend that a build file asks for."""

import pytest

from sampan.builder.dockerfile.syntax import find_syntax


@pytest.mark.parametrize(
    "text",
    [
        "# syntax=some/frontend:1\nFROM x",
        "\ufeff#syntax = some/frontend:1\r\nFROM x",
        "#!/usr/bin/env frontend\n# escape=`\n# SYNTAX=some/frontend:1\n",
        "// syntax=some/frontend:1\nversion: 1",
        '{"syntax": "some/frontend:1", "steps": []}',
    ],
)
def test_the_syntax_directive_is_found_in_the_first_lines(text):
    assert find_syntax(text) == ("some/frontend:1", "some/frontend:1")


def test_the_rest_of_the_directive_is_passed_to_the_frontend():
    assert find_syntax("# syntax=a/b --debug\n") == ("a/b", "a/b --debug")


@pytest.mark.parametrize(
    "text", ["", "FROM x\n# syntax=a/b", "# a comment\n# syntax=a/b", "{not json", '{"syntax": 1}']
)
def test_files_without_the_directive_request_no_frontend(text):
    assert find_syntax(text) is None

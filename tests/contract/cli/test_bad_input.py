"""Malformed input ends in a message, never in a traceback or an action that was not asked for."""

import os
import subprocess
from contextlib import suppress

import pytest

from integration.forks import SAMPAN
from sampan.cli.command_table import list_summaries
from sampan.cli.main import load_command
from sampan.errors import SampanError
from sampan.lib.text.flags import Flags

VALUES = ("", " ", " 1", "1 ", "1.5", "-1", "1/0", "1e999", "9" * 400, "²", "=", "a=", '"', 'a,\n"')


def test_every_flag_accepts_or_refuses_any_value():
    flags = {flag for words in list_summaries() for flag in load_command(words).flags}
    assert len(flags) > 500
    for flag in flags:
        for value in VALUES:
            with suppress(SampanError):
                Flags(()).store(flag, value)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("DOCKER_HOST= --config damaged context show", "cannot read currentContext"),
        ("--config damaged context use default", "cannot read currentContext"),
        ("--config damaged container prune -f", "cannot read pruneFilters"),
        ("--config damaged login -u me -p secret hub.example", "cannot update"),
    ],
)
def test_a_malformed_config_file_is_not_skipped_where_that_is_unsafe(clients, line, message):
    result = clients.run_sampan(line)
    assert result.status == 1
    assert "POST /containers/prune" not in result.requests
    assert message in result.stderr


def test_text_is_printed_as_utf8_in_an_ascii_locale(tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: app, user: café}}")
    locale = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    words = [SAMPAN, "compose", "config"]
    assert "café".encode() in subprocess.check_output(words, cwd=tmp_path, env=os.environ | locale)

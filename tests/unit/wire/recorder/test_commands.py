"""Commands to paste."""

import subprocess

import pytest

from sampan.wire.recorder.commands import join_command
from support.programs import program

WORDS = ["", "a b", "it's", "\\", "\\'; exit 1 #", "=ls", "~", "$HOME", "`id`", "*", "!!", "{a,b}"]


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh", "fish"])
def test_each_argument_survives_shell_quoting(shell, tmp_path):
    command = join_command(["/usr/bin/printf", "%s\\n", *WORDS])
    words = [program(shell), *["--no-config"] * (shell == "fish"), "-c", command]
    said = subprocess.check_output(words, env={"HOME": str(tmp_path)}, text=True)
    assert said.splitlines() == WORDS


def test_plain_arguments_are_unquoted_and_control_characters_are_escaped():
    assert join_command(["why", "shop/web", "a\n\x1b[201~\u202e"]) == "why shop/web 'a??[201~?'"

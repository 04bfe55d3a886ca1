"""Commands to paste."""

import subprocess

import pytest

from sampan.wire.recorder.commands import join_command
from support.programs import program

WORDS = ["", "a b", "it's", "\\", "\\'; exit 1 #", "=ls", "~", "$HOME", "`id`", "*", "!!", "{a,b}"]


@pytest.mark.parametrize("shell", ["sh", "bash", "zsh", "fish"])
def test_each_word_arrives_as_it_is(shell, tmp_path):
    command = join_command(["/usr/bin/printf", "%s\\n", *WORDS])
    words = [program(shell), *["--no-config"] * (shell == "fish"), "-c", command]
    said = subprocess.check_output(words, env={"HOME": str(tmp_path)}, text=True)
    assert said.splitlines() == WORDS


def test_plain_words_stay_plain_and_nothing_steers_the_terminal():
    assert join_command(["why", "shop/web", "a\n\x1b[201~\u202e"]) == "why shop/web 'a??[201~?'"

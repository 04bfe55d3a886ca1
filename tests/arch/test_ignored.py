"""What git ignores isn't tracked: a checkout would delete the real folder to put it in place."""

import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


def test_nothing_ignored_is_tracked():
    if not (ROOT / ".git").exists():  # a source archive has no index
        return
    command = ["git", "ls-files", "--cached", "--ignored", "--exclude-standard"]
    found = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout
    if found:
        pytest.fail(f"take these out with `git rm --cached` and amend the commit:\n{found}")

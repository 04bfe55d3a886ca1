"""Checkouts and what isn't one."""

import os

import pytest

from sampan.lib import build_info

COMMIT = "35d07fc0123456789abcdef0123456789abcdef0"


@pytest.fixture
def package(tmp_path):
    directory = tmp_path / "src" / "sampan"
    directory.mkdir(parents=True)
    return directory


@pytest.mark.parametrize(
    "files",
    [
        {},
        {".git/HEAD": "ref: refs/heads/main\n", ".git/packed-refs": ""},
        {".git/HEAD": f"{COMMIT}\n"},
        {".git/HEAD": "ref: refs/heads/main\n", ".git/refs/heads/main": f"{COMMIT}\n"},
        {
            ".git/HEAD": "ref: refs/heads/main\n",
            ".git/packed-refs": f"# pack-refs\n{'0' * 40} refs/heads/maintenance\n"
            f"{COMMIT} refs/heads/main\n",
        },
        {
            ".git": "gitdir: elsewhere/worktrees/one\n",
            "elsewhere/worktrees/one/HEAD": "ref: refs/heads/topic\n",
            "elsewhere/worktrees/one/commondir": "../..\n",
            "elsewhere/refs/heads/topic": f"{COMMIT}\n",
        },
    ],
    ids=["no checkout", "no commit", "detached", "loose", "packed", "worktree"],
)
def test_the_commit_of_a_checkout(tmp_path, package, files):
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert build_info.read_commit(package) == ("35d07fc" if COMMIT in str(files) else "unknown")


def test_the_build_time_is_when_the_files_were_installed(package):
    assert build_info.read_build_time(package) == ""
    (package / "__init__.py").touch()
    os.utime(package / "__init__.py", (1_000_000_000, 1_000_000_000))
    assert build_info.read_build_time(package) == "2001-09-09T01:46:40Z"

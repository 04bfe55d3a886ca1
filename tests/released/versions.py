"""The released commits, and their programs: taken from git's history, with today's libraries."""

import fcntl
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# The oldest comes first.
RELEASES = ("594aa16", "7ede4515", "42acd119", "50a74116", "a7d1a0ca", "542946c5")


def mark_older_as_slow(commits):
    """Return test parameters for the commits: only `scripts/test --full` runs the older ones."""
    *older, latest = commits
    return [*(pytest.param(commit, marks=pytest.mark.slow) for commit in older), latest]


def find_program(commit):
    """Return the `sampan` of a commit. It gets a virtual environment inside today's."""
    home = Path(sys.prefix, "released", commit)
    program = home / "bin/sampan"
    home.parent.mkdir(exist_ok=True)
    with (home.parent / f"{commit}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not program.exists():
            _install(commit, home, program)
    return program


def copy_program(commit, home):
    """Install a commit's `sampan` in `home`, for a test that changes its files, and return it."""
    program = home / "bin/sampan"
    _install(commit, home, program)
    return program


def _install(commit, home, program):
    command = ["git", "-C", ROOT, "archive", commit, "src", "packaging/sampan"]
    archive = subprocess.run(command, capture_output=True, check=False)
    assert archive.returncode == 0, f"{archive.stderr}: a shallow clone needs git fetch --unshallow"
    shutil.rmtree(home, ignore_errors=True)
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", home], check=True)
    subprocess.run(["tar", "-x", "-C", home], input=archive.stdout, check=True)
    (site,) = home.glob("lib/python*/site-packages")
    (site / "released.pth").write_text(f"{home / 'src'}\n{sysconfig.get_path('purelib')}\n")
    script = home / "packaging/sampan"
    script.write_text(script.read_text().replace("#!python", f"#!{home}/bin/python", 1))
    script.chmod(0o755)
    script.rename(program)

"""The version, the commit and the build time that `version` shows.

A built package has version and commit in its build.txt (packaging/stamp.py). In a checkout the
commit is what its HEAD names, read from git's own files. "Built" is the time at which the package's
files were installed or checked out.

    .git                 a directory, or in a worktree a file: "gitdir: PATH"
      HEAD               a commit, or "ref: refs/heads/..."
      refs/heads/...     the commit, unless it is in
      packed-refs        "COMMIT REF" by line; in a worktree both are under the `commondir` path
"""

from pathlib import Path

from sampan.lib.go import gotime
from sampan.lib.release import RELEASE
from sampan.lib.units import NANOS

UNKNOWN = "unknown"
SHORT_COMMIT_LENGTH = 7  # as git and Docker show commits
_PACKAGE = Path(__file__).parents[1]


def read_version(package: Path = _PACKAGE) -> str:
    """Return the version, unique per build: 1.2.0, or 1.2.0.devTIME+gCOMMIT before a release.

    Without a build.txt, as in a checkout, TIME is 0.
    """
    try:
        return (package / "build.txt").read_text().split()[0]
    except FileNotFoundError:
        return f"{RELEASE}.dev0+g{read_commit(package)}"


def read_commit(package: Path = _PACKAGE) -> str:
    """Return the short commit id from build.txt or the checkout's HEAD, or else "unknown"."""
    try:
        if (package / "build.txt").exists():
            return (package / "build.txt").read_text().split()[1][:SHORT_COMMIT_LENGTH]
        return (_read_head(package.parents[1] / ".git") or UNKNOWN)[:SHORT_COMMIT_LENGTH]
    except OSError:
        return UNKNOWN


def read_build_time(package: Path = _PACKAGE) -> str:
    """Return when the program's files were written, as RFC 3339, or "" if that is unknown."""
    try:
        seconds = int((package / "__init__.py").stat().st_mtime)
    except OSError:
        return ""
    return gotime.format_ns(seconds * NANOS)


def read_install_stamp(package: Path = _PACKAGE) -> tuple[int, int]:
    """Return a value that changes when an upgrade replaces the program's files.

    It is the inode and mtime of the package's `__init__.py`, or (0, 0) if `stat` fails.
    """
    try:
        file_stat = (package / "__init__.py").stat()
    except OSError:  # an upgrade is in progress
        return 0, 0
    return file_stat.st_ino, file_stat.st_mtime_ns


def _read_head(git: Path) -> str:
    """Return the commit id of HEAD from this `.git`; "" for an unknown ref. Raises OSError."""
    if git.is_file():
        git = git.parent / git.read_text().removeprefix("gitdir:").strip()
    head = (git / "HEAD").read_text().strip()
    if not head.startswith("ref:"):
        return head
    ref = head.removeprefix("ref:").strip()
    common = git / "commondir"
    if common.exists():
        git /= common.read_text().strip()
    loose = git / ref
    if loose.exists():
        return loose.read_text().strip()
    packed = (line.partition(" ") for line in (git / "packed-refs").read_text().splitlines())
    return next((commit for commit, _, name in packed if name == ref), "")

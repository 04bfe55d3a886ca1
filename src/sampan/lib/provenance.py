"""The commit and the build time that `version` shows.

From a checkout the commit is what its HEAD names, read from git's own files; an installed package
has no checkout around it and says "unknown". "Built" is the time at which the package's files were
installed or checked out.

    .git                 a folder, or in a worktree a file: "gitdir: PATH"
      HEAD               a commit, or "ref: refs/heads/..."
      refs/heads/...     the commit, unless it is in
      packed-refs        "COMMIT REF" by line; in a worktree both are in the folder of `commondir`
"""

from pathlib import Path

from sampan.lib.go import gotime

UNKNOWN = "unknown"
SHORT = 7  # as git and Docker show commits
_PACKAGE = Path(__file__).parents[1]


def read_commit(package: Path = _PACKAGE) -> str:
    """Return the checkout's short commit id, or "unknown" for an installed package."""
    try:
        return (_read_head(package.parents[1] / ".git") or UNKNOWN)[:SHORT]
    except OSError:
        return UNKNOWN


def read_build_time(package: Path = _PACKAGE) -> str:
    """Return when the program's files were written, as RFC 3339, or "" if that is unknown."""
    try:
        seconds = int((package / "__init__.py").stat().st_mtime)
    except OSError:
        return ""
    return gotime.format_ns(seconds * gotime.NANOS)


def read_stamp(package: Path = _PACKAGE) -> tuple[int, int]:
    """Return a value that changes when an upgrade replaces the program's files."""
    try:
        found = (package / "__init__.py").stat()
    except OSError:  # in the middle of one
        return 0, 0
    return found.st_ino, found.st_mtime_ns


def _read_head(git: Path) -> str:
    """Return the commit id of HEAD from the files of this `.git`, or ""."""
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
    return next((found for found, _, name in packed if name == ref), "")

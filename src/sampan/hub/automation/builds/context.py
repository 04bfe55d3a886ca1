"""Packing of a checked-out directory into a build context tar archive. Functions block.

`.dockerignore` is applied as by the Docker CLI; the Dockerfile and the ignore file are always
included. Files are owned by root, and symlinks are stored as symlinks. The directory is resolved
within the tree, including symlinks, so a repository cannot pack host files.
"""

import os
import stat
import tarfile
from collections.abc import Iterator
from pathlib import Path

from sampan.builder.dockerfile.ignore import IgnoreRules
from sampan.errors import InvalidArgument
from sampan.linux.beneath import resolve_beneath

IGNORE_FILE = ".dockerignore"
_MAX_IGNORE_FILE_BYTES = 1 << 20
_LFS_POINTER_START = b"version https://git-lfs.github.com/spec/v1\n"


class ContextDirectoryMissing(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"the source has no directory {path}")


class DockerfileMissing(InvalidArgument):
    def __init__(self, path: str) -> None:
        super().__init__(f"the source has no file {path}")


def pack(tree: Path, directory: str, dockerfile: str, target: Path) -> list[str]:
    """Write the build context in `directory` to a tar; return the names of its Git LFS pointers.

    Raises ContextDirectoryMissing, DockerfileMissing, BadPattern.
    """
    root = resolve_beneath(tree, directory)
    if not root.is_dir():
        raise ContextDirectoryMissing(directory)
    if not resolve_beneath(root, dockerfile).is_file():
        raise DockerfileMissing(os.path.join(directory, dockerfile))  # noqa: PTH118 - a text to show
    rules = _read_ignore_rules(root)
    always_included = {dockerfile, IGNORE_FILE}
    pointers = []
    with tarfile.open(target, "w", format=tarfile.PAX_FORMAT) as out:
        for path in _walk(root, rules, dockerfile):
            name = path.relative_to(root).as_posix()
            if name in always_included or not rules.is_excluded(name):
                out.add(path, name, recursive=False, filter=_normalize_member)
                if _is_lfs_pointer(path):
                    pointers.append(name)
    return pointers


def _is_lfs_pointer(path: Path) -> bool:
    if not stat.S_ISREG(path.lstat().st_mode):
        return False
    with path.open("rb") as source:
        return source.read(len(_LFS_POINTER_START)) == _LFS_POINTER_START


def _read_ignore_rules(root: Path) -> IgnoreRules:
    """Parse the first MiB of the context's .dockerignore; return empty rules if there is none."""
    ignore_file = resolve_beneath(root, IGNORE_FILE)
    if not ignore_file.is_file():
        return IgnoreRules()
    with ignore_file.open("rb") as source:
        return IgnoreRules(source.read(_MAX_IGNORE_FILE_BYTES).decode("utf-8", "replace"))


def _walk(root: Path, rules: IgnoreRules, dockerfile: str) -> Iterator[Path]:
    """Yield paths below the root in sorted order, parents first, including ignored ones.

    Does not enter symlinks, or an ignored directory unless it holds the Dockerfile or an exception
    rule may match below it.
    """
    for directory, names, files in os.walk(root):
        names.sort()
        for name in sorted([*names, *files]):
            yield Path(directory, name)
        for name in names.copy():
            path = Path(directory, name).relative_to(root).as_posix()
            is_needed = dockerfile.startswith(f"{path}/") or rules.can_include_below(path)
            if rules.is_excluded(path) and not is_needed:
                names.remove(name)


def _normalize_member(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Make the member root-owned and world-readable; return None for a device or FIFO."""
    if not (member.isfile() or member.isdir() or member.issym() or member.islnk()):
        return None
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    # Git knows only these two modes; the hub's umask has left only the owner's bits.
    member.mode |= 0o755 if member.mode & stat.S_IXUSR else 0o644
    return member

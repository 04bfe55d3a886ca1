"""Stat, read and list the files of a build's results and of its containers. All functions block.

A result's tree does not change. In a container, processes can create symlinks at any time, so each
path is opened beneath the mount's root and then accessed only through its file descriptor.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import msgspec

from sampan.builder.dockerfile.glob import make_matcher
from sampan.builder.files.trees import FileTree, ResolvedEntry, resolve
from sampan.errors import InvalidArgument, NotFound
from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.linux.beneath import open_beneath, open_regular_beneath
from sampan.wire.buildkit.gateway import FileRange

MAX_READ_BYTES = 16 << 20


class BuildPathNotFound(NotFound):
    def __init__(self, path: str) -> None:
        super().__init__(f"lstat {path}: no such file or directory")


def list_tree(tree: FileTree, path: str, pattern: str) -> list[TarEntry]:
    """Return a directory's entries whose names match `pattern`, or all if it is empty.

    Raises BuildPathNotFound, or InvalidArgument if `path` is not a directory.
    """
    directory = _resolve(tree, path)
    if directory.entry.kind is not TarKind.DIRECTORY:
        raise InvalidArgument(f"readdir {path}: not a directory")
    matches = make_matcher(pattern) if pattern else None
    entries = []
    for name in tree.names(directory.path):
        if matches is not None and not matches(name):
            continue
        child_path = f"{directory.path}/{name}" if directory.path else name
        entry = tree.find(child_path)
        entries += [_strip_directory(entry)] if entry is not None else []
    return entries


def stat_tree(tree: FileTree, path: str) -> TarEntry:
    """Return the entry at `path` under its base name, following symlinks.

    Raises BuildPathNotFound.
    """
    return _strip_directory(_resolve(tree, path).entry)


def _strip_directory(entry: TarEntry) -> TarEntry:
    """Return the entry with only the last component of its path as its name."""
    return msgspec.structs.replace(entry, name=entry.name.rpartition("/")[2])


def _resolve(tree: FileTree, path: str) -> ResolvedEntry:
    """Look up a path in the tree, following symlinks. Raises BuildPathNotFound."""
    resolved = resolve(tree, path.strip("/"))
    if resolved is None:
        raise BuildPathNotFound(path)
    return resolved


def read_tree(tree: FileTree, path: str, span: FileRange) -> bytes:
    """Return a byte range of a file; length 0 reads to the end.

    Raises BuildPathNotFound, or InvalidArgument if it is not a regular file or is too large.
    """
    entry = _resolve(tree, path).entry
    if entry.kind is not TarKind.REGULAR:
        raise InvalidArgument(f"read {path}: is not a file")
    if entry.size_bytes > MAX_READ_BYTES:
        raise InvalidArgument(f"read {path}: is too large")
    offset = span.Offset
    length = span.Length
    data = b"".join(tree.data(entry))[offset:]
    return data[:length] if length else data


def stat_file(root: Path, path: str) -> TarEntry:
    """Return the entry at `path`, resolving symlinks within `root`. Raises BuildPathNotFound."""
    with _open_in_root(root, path, os.O_PATH) as fd:
        return _make_entry(path.rstrip("/").rpartition("/")[2], os.fstat(fd))


def read_file(root: Path, path: str, span: FileRange) -> bytes:
    """Return a byte range of a file below `root`; length 0 reads to the end.

    Raises BuildPathNotFound, or InvalidArgument for a negative range, an unreadable file or more
    than `MAX_READ_BYTES` of data.
    """
    offset = span.Offset
    length = span.Length
    if min(offset, length) < 0:
        raise InvalidArgument(f"read {path}: invalid range")
    try:
        fd = open_regular_beneath(root, path)
    except FileNotFoundError:
        raise BuildPathNotFound(path) from None
    except OSError as error:
        raise InvalidArgument(f"read {path}: {error.strerror}") from error
    with os.fdopen(fd, "rb") as file:
        file.seek(offset)
        data = file.read(length or MAX_READ_BYTES + 1)
    if len(data) > MAX_READ_BYTES:
        raise InvalidArgument(f"read {path}: is too large")
    return data


def list_directory(root: Path, path: str, pattern: str) -> list[TarEntry]:
    """List the directory `path` within `root`, sorted, and filtered by a non-empty `pattern`.

    Doesn't follow the entries' symlinks. Raises BuildPathNotFound, or InvalidArgument if `path` is
    not a directory or contains a socket.
    """
    matches = make_matcher(pattern) if pattern else None
    entries = []
    with _open_in_root(root, path, os.O_RDONLY | os.O_DIRECTORY) as dir_fd:
        for name in sorted(os.listdir(dir_fd)):  # noqa: PTH208 - of a descriptor
            if matches is not None and not matches(name):
                continue
            with suppress(FileNotFoundError):  # removed concurrently
                stat_result = os.stat(name, dir_fd=dir_fd, follow_symlinks=False)
                link = os.readlink(name, dir_fd=dir_fd) if stat.S_ISLNK(stat_result.st_mode) else ""
                entries.append(_make_entry(name, stat_result, link))
    return entries


@contextmanager
def _open_in_root(root: Path, path: str, flags: int) -> Iterator[int]:
    """Open a path confined to `root`, and yield its file descriptor.

    Raises InvalidArgument for ENOTDIR, and BuildPathNotFound for any other OS error.
    """
    try:
        fd = open_beneath(root, path, flags)
    except NotADirectoryError:
        raise InvalidArgument(f"readdir {path}: not a directory") from None
    except OSError as error:
        raise BuildPathNotFound(path) from error
    try:
        yield fd
    finally:
        os.close(fd)


def _make_entry(name: str, stat_result: os.stat_result, link: str = "") -> TarEntry:
    """Convert a stat result to a tar entry. Raises InvalidArgument for a socket."""
    kind = find_kind(stat_result)
    if kind is None:
        raise InvalidArgument(f"{name} is a socket")
    return make_entry(name, stat_result, kind, link=link)

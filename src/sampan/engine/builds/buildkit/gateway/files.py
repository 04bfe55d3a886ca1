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

READ_LIMIT = 16 << 20


class NothingThere(NotFound):
    def __init__(self, path: str) -> None:
        super().__init__(f"lstat {path}: no such file or directory")


def list_tree(tree: FileTree, path: str, pattern: str) -> list[TarEntry]:
    """Return a directory's entries whose names match `pattern`, or all if it is empty.

    Raises BuildPathNotFound, or InvalidArgument if `path` is not a directory.
    """
    folder = _resolve(tree, path)
    if folder.entry.kind is not TarKind.DIRECTORY:
        raise InvalidArgument(f"readdir {path}: not a directory")
    matches = make_matcher(pattern) if pattern else None
    entries = []
    for name in tree.names(folder.path):
        if matches is not None and not matches(name):
            continue
        inside = f"{folder.path}/{name}" if folder.path else name
        entry = tree.find(inside)
        entries += [_shorten(entry)] if entry is not None else []
    return entries


def stat_tree(tree: FileTree, path: str) -> TarEntry:
    """Return the entry at `path` under its base name, following symlinks.

    Raises BuildPathNotFound.
    """
    return _shorten(_resolve(tree, path).entry)


def _shorten(entry: TarEntry) -> TarEntry:
    """Return the entry with only the last component of its path as its name."""
    return msgspec.structs.replace(entry, name=entry.name.rpartition("/")[2])


def _resolve(tree: FileTree, path: str) -> ResolvedEntry:
    """Look up a path in the tree, following symlinks. Raises BuildPathNotFound."""
    resolved = resolve(tree, path.strip("/"))
    if resolved is None:
        raise NothingThere(path)
    return resolved


def read_tree(tree: FileTree, path: str, span: FileRange) -> bytes:
    """Return a byte range of a file; length 0 reads to the end.

    Raises BuildPathNotFound, or InvalidArgument if it is not a regular file or is too large.
    """
    entry = _resolve(tree, path).entry
    if entry.kind is not TarKind.REGULAR:
        raise InvalidArgument(f"read {path}: is not a file")
    if entry.size_bytes > READ_LIMIT:
        raise InvalidArgument(f"read {path}: is too large")
    offset = span.Offset
    length = span.Length
    data = b"".join(tree.data(entry))[offset:]
    return data[:length] if length else data


def stat_file(root: Path, path: str) -> TarEntry:
    """Return the entry at `path`, resolving symlinks within `root`. Raises BuildPathNotFound."""
    with _open_inside(root, path, os.O_PATH) as held:
        return _make_entry(path.rstrip("/").rpartition("/")[2], os.fstat(held))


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
        held = open_regular_beneath(root, path)
    except FileNotFoundError:
        raise NothingThere(path) from None
    except OSError as error:
        raise InvalidArgument(f"read {path}: {error.strerror}") from error
    with os.fdopen(held, "rb") as file:
        file.seek(offset)
        data = file.read(length or READ_LIMIT + 1)
    if len(data) > READ_LIMIT:
        raise InvalidArgument(f"read {path}: is too large")
    return data


def list_folder(root: Path, path: str, pattern: str) -> list[TarEntry]:
    """List the directory `path` within `root`, filtered by `pattern` unless it is empty.

    Raises NothingThere, InvalidArgument.
    """
    matches = make_matcher(pattern) if pattern else None
    entries = []
    with _open_inside(root, path, os.O_RDONLY | os.O_DIRECTORY) as folder:
        for name in sorted(os.listdir(folder)):  # noqa: PTH208 - of a descriptor
            if matches is not None and not matches(name):
                continue
            with suppress(FileNotFoundError):  # removed concurrently
                facts = os.stat(name, dir_fd=folder, follow_symlinks=False)
                link = os.readlink(name, dir_fd=folder) if stat.S_ISLNK(facts.st_mode) else ""
                entries.append(_make_entry(name, facts, link))
    return entries


@contextmanager
def _open_inside(root: Path, path: str, flags: int) -> Iterator[int]:
    """Open a path confined to `root`, and yield its file descriptor.

    Raises InvalidArgument for ENOTDIR, and BuildPathNotFound for any other OS error.
    """
    try:
        held = open_beneath(root, path, flags)
    except NotADirectoryError:
        raise InvalidArgument(f"readdir {path}: not a directory") from None
    except OSError as error:
        raise NothingThere(path) from error
    try:
        yield held
    finally:
        os.close(held)


def _make_entry(name: str, facts: os.stat_result, link: str = "") -> TarEntry:
    """Convert a stat result to a tar entry. Raises InvalidArgument for a socket."""
    kind = find_kind(facts)
    if kind is None:
        raise InvalidArgument(f"{name} is a socket")
    return make_entry(name, facts, kind, link=link)

"""A FileTree backed by a directory: the mounted file system of a stage or image.

Plain path lookups are safe, because nothing writes to the directory while it is read and
`trees.resolve` returns only paths without symlinks.
"""

import errno
import hashlib
import os
from collections.abc import Iterator
from pathlib import Path

from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import CHUNK, TarEntry, TarKind

_COPIED_XATTRS = ("security.capability", "user.")


class DirectoryTree:
    """A FileTree that reads a directory and skips sockets."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self._root = os.fspath(root)

    def find(self, path: str) -> TarEntry | None:
        """Return the entry at `path`, or None if it is missing or a socket.

        A final symlink is not followed. Files and directories include their `security.capability`
        and `user.*` xattrs.
        """
        full_path = f"{self._root}/{path}"
        try:
            file_stat = os.lstat(full_path)
        except (FileNotFoundError, NotADirectoryError):
            return None
        kind = find_kind(file_stat)
        if kind is None:
            return None
        return make_entry(
            path,
            file_stat,
            kind,
            link=os.readlink(full_path) if kind is TarKind.SYMLINK else "",  # noqa: PTH115 - hot
            xattrs=_read_xattrs(full_path) if kind in {TarKind.REGULAR, TarKind.DIRECTORY} else {},
        )

    def names(self, path: str) -> list[str]:
        """Return the sorted names in the directory `path`."""
        return sorted(os.listdir(f"{self._root}/{path}"))  # noqa: PTH208 - hot, and no Path

    def digest(self, entry: TarEntry) -> str:
        digest = hashlib.sha256()
        for chunk in self.data(entry):
            digest.update(chunk)
        return digest.hexdigest()

    def data(self, entry: TarEntry) -> Iterator[bytes]:
        """Yield a file's content in chunks."""
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC
        descriptor = os.open(f"{self._root}/{entry.name}", flags)
        try:
            while chunk := os.read(descriptor, CHUNK):
                yield chunk
        finally:
            os.close(descriptor)

    def inode(self, entry: TarEntry) -> tuple[int, int] | None:
        """Return a file's device and inode number, or None if it has a single link."""
        file_stat = os.lstat(f"{self._root}/{entry.name}")
        return (file_stat.st_dev, file_stat.st_ino) if file_stat.st_nlink > 1 else None


def _read_xattrs(path: str) -> dict[str, bytes]:
    """Return the `security.capability` and `user.*` xattrs; {} if they are unsupported."""
    try:
        names = os.listxattr(path, follow_symlinks=False)
        return {
            name: os.getxattr(path, name, follow_symlinks=False)
            for name in names
            if name.startswith(_COPIED_XATTRS)
        }
    except OSError as error:
        if error.errno in {errno.ENOTSUP, errno.ENODATA}:
            return {}
        raise

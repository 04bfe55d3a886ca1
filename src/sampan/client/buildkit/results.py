"""Writes a build's result: files into a directory, or one stream of bytes into a file.

Paths are untrusted, because the engine takes them from an image. Each path is opened one component
at a time below the directory, without following symlinks. As with other builders, the current user
owns the files.
"""

import os
import shutil
import stat
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sampan.errors import InvalidArgument
from sampan.lib.atomicfile import is_special_file, write_all
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.store.trees.members import split_strict

_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_NEW_FILE_FLAGS = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class DirectorySink:
    """A file sync sink (rpc/filesync.py) for a directory. Replaces files with the same name."""

    def __init__(self, path: str) -> None:
        """Open the directory, creating it and its parents if needed."""
        os.makedirs(path, exist_ok=True)
        self._root_fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        self._count = 0
        self._files: dict[int, TarEntry] = {}  # files whose content was requested
        self._open_fds: dict[int, int] = {}  # being written; few at a time
        # By the path of each unfinished file: the hard links to create once it is complete.
        self._pending_links: dict[str, list[TarEntry]] = {}
        self._directories: list[TarEntry] = []
        self._announced: set[str] = set()

    def reuse_cached(self, _message: bytes) -> bool:
        """Return False: this sink has no earlier copy of any announced file."""
        return False

    def announce(self, entry: TarEntry, _message: bytes) -> int | None:
        """Create an entry; for a regular file return the index of its content, else None.

        An existing file of that name is removed now, and a regular file is created at its first
        `write` or `finish_file`. An existing directory is reused.
        """
        index = self._count
        self._count += 1
        parts = split_strict(entry.name)
        if not parts:
            return None
        self._announced.add("/".join(parts))
        directory = self._open_directory(parts[:-1])
        try:
            return self._create_entry(directory, parts[-1], entry, index)
        finally:
            os.close(directory)

    def write(self, index: int, chunk: bytes, /) -> None:
        """Append a chunk to the file with this index."""
        descriptor = self._open_file(index)
        write_all(descriptor, chunk)

    def finish_file(self, index: int) -> None:
        """Set the mode and time of the file with this index, close it, and create its links."""
        descriptor = self._open_file(index)
        entry = self._files.pop(index)
        del self._open_fds[index]
        try:
            os.fchmod(descriptor, entry.mode)
            os.utime(descriptor, ns=(entry.mtime_ns, entry.mtime_ns))
        finally:
            os.close(descriptor)
        for link in self._pending_links.pop(entry.name, ()):
            parts = split_strict(link.name)
            directory = self._open_directory(parts[:-1])
            try:
                self._create_special(directory, parts[-1], link)
            finally:
                os.close(directory)

    def remove_unannounced(self) -> None:
        """Remove all files that weren't announced."""
        self._remove_unannounced(os.dup(self._root_fd), "")

    def _remove_unannounced(self, directory: int, path: str) -> None:
        """Remove the unannounced files below a directory, and close its descriptor."""
        try:
            for name in os.listdir(directory):
                child_path = f"{path}{name}"
                is_directory = stat.S_ISDIR(
                    os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode
                )
                if child_path in self._announced:
                    if is_directory:
                        self._remove_unannounced(
                            os.open(name, _DIRECTORY_FLAGS, dir_fd=directory), f"{child_path}/"
                        )
                elif is_directory:
                    shutil.rmtree(name, dir_fd=directory)
                else:
                    os.unlink(name, dir_fd=directory)
        finally:
            os.close(directory)

    def close(self) -> None:
        """Close all files, and give the directories their modes and times."""
        for descriptor in self._open_fds.values():
            os.close(descriptor)
        for entry in reversed(self._directories):
            with suppress(OSError):
                directory = self._open_directory(split_strict(entry.name))
                os.fchmod(directory, entry.mode)
                os.utime(directory, ns=(entry.mtime_ns, entry.mtime_ns))
                os.close(directory)
        os.close(self._root_fd)

    def _open_file(self, index: int) -> int:
        """Return the descriptor of the file with this index, creating the file at first use.

        Raises InvalidArgument if its content was not requested.
        """
        if index not in self._files:
            raise InvalidArgument(f"content of file {index} was not requested")
        if index not in self._open_fds:
            parts = split_strict(self._files[index].name)
            directory = self._open_directory(parts[:-1])
            try:
                self._open_fds[index] = os.open(parts[-1], _NEW_FILE_FLAGS, 0o600, dir_fd=directory)
            finally:
                os.close(directory)
        return self._open_fds[index]

    def _open_directory(self, parts: Sequence[str]) -> int:
        """Open a directory below the root without following symlinks; return its descriptor."""
        directory = os.dup(self._root_fd)
        for part in parts:
            try:
                child_fd = os.open(part, _DIRECTORY_FLAGS, dir_fd=directory)
            finally:
                os.close(directory)
            directory = child_fd
        return directory

    def _create_entry(self, directory: int, name: str, entry: TarEntry, index: int) -> int | None:
        """Replace an entry in `directory`; return `index` for a regular file, created later.

        An existing directory is kept for a directory entry, and raises OSError for any other.
        `close` sets the directories' modes and times.
        """
        if entry.kind is TarKind.DIRECTORY:
            self._directories.append(entry)
            with suppress(FileExistsError):
                os.mkdir(name, 0o755, dir_fd=directory)
                return None
            if stat.S_ISDIR(os.stat(name, dir_fd=directory, follow_symlinks=False).st_mode):
                return None
            os.unlink(name, dir_fd=directory)
            os.mkdir(name, 0o755, dir_fd=directory)
            return None
        with suppress(FileNotFoundError):
            os.unlink(name, dir_fd=directory)
        if entry.kind is TarKind.REGULAR:
            self._files[index] = entry
            self._pending_links[entry.name] = []
            return index
        if entry.kind is TarKind.HARD_LINK and entry.link in self._pending_links:
            self._pending_links[entry.link].append(entry)
        else:
            self._create_special(directory, name, entry)
        return None

    def _create_special(self, directory: int, name: str, entry: TarEntry) -> None:
        """Create a symlink, hard link, FIFO or device. Raises InvalidArgument for other kinds."""
        match entry.kind:
            case TarKind.SYMLINK:
                os.symlink(entry.link, name, dir_fd=directory)
            case TarKind.HARD_LINK:
                parts = split_strict(entry.link)
                source = self._open_directory(parts[:-1])
                try:
                    os.link(
                        parts[-1],
                        name,
                        src_dir_fd=source,
                        dst_dir_fd=directory,
                        follow_symlinks=False,
                    )
                finally:
                    os.close(source)
            case TarKind.FIFO:
                os.mkfifo(name, entry.mode, dir_fd=directory)
            case TarKind.CHARACTER | TarKind.BLOCK_DEVICE:
                kind = stat.S_IFCHR if entry.kind is TarKind.CHARACTER else stat.S_IFBLK
                os.mknod(name, kind | entry.mode, os.makedev(*entry.device), dir_fd=directory)
            case _:
                raise InvalidArgument(f"{entry.name}: unknown file type")


class FileSink:
    """An output file that appears atomically on `commit`; "-" is standard output.

    A device, pipe or symlink is written to directly.
    """

    def __init__(self, path: str) -> None:
        """Open the output; a temporary file gets the mode of the file it replaces, or 0644."""
        self._path = path
        self._temporary = ""
        if path == "-":
            self._descriptor = os.dup(1)
        elif os.path.islink(path) or is_special_file(Path(path)):
            self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o644)
        else:
            mode = os.stat(path).st_mode & 0o777 if os.path.exists(path) else 0o644
            self._temporary = f"{path}.{os.urandom(5).hex()}"
            self._descriptor = os.open(self._temporary, _NEW_FILE_FLAGS, mode)

    def write(self, data: bytes) -> None:
        write_all(self._descriptor, data)

    def commit(self) -> None:
        """Rename the temporary file, if one is used, to its final path."""
        if self._temporary:
            os.rename(self._temporary, self._path)
            self._temporary = ""

    def close(self) -> None:
        """Close the file, and delete the temporary file unless it was committed."""
        os.close(self._descriptor)
        if self._temporary:
            os.unlink(self._temporary)

"""Populate a new volume from the image (copy-up): a directory's content, owners and modes.

Docker's rule: only an empty volume is filled, and its directory takes the owner and mode of the
image's. Hard links stay hard links. A container may already be using the volume, so everything is
written by the extractor, which follows no planted symlink out of it.
"""

import os
import stat
from collections.abc import Iterator
from pathlib import Path

from sampan.lib.atomicfile import write_all
from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import CHUNK, TarEntry, TarKind, TarReader
from sampan.linux.idmap import IdMap
from sampan.store.disk import walk_tree
from sampan.store.trees.entry_owners import make_extract_transform
from sampan.store.trees.extractor import Extractor

_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_FILE_FLAGS = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


def copy_tree(source: Path, target: Path, ids: IdMap | None = None) -> None:
    """Copy the content of directory `source` into the directory `target`, attributes included.

    With `ids`, the owners are mapped from that user namespace to host IDs.
    """
    remap = make_extract_transform(ids) if ids else None
    with Extractor(target, layer=False) as extractor:
        for path, entry in _walk(source):
            extractor.add(remap(entry) if remap else entry, _FileReader(path))
        extractor.finish()
    _copy_attributes(source, target, ids)


def _copy_attributes(source: Path, target: Path, ids: IdMap | None) -> None:
    """Give the directory `target` the owner (mapped by `ids`), mode and times of `source`."""
    file_stat = source.stat()
    fd = os.open(f"{target}/.", _DIRECTORY_FLAGS)  # the path may be that of a descriptor
    try:
        owner = (file_stat.st_uid, file_stat.st_gid)
        os.fchown(fd, *(ids.to_host(*owner) if ids else owner))
        os.fchmod(fd, stat.S_IMODE(file_stat.st_mode))
        os.utime(fd, ns=(file_stat.st_atime_ns, file_stat.st_mtime_ns))
    finally:
        os.close(fd)


def _walk(source: Path) -> Iterator[tuple[str, TarEntry]]:
    """Yield each file's path and entry, parents first; no recursion, as images nest deeply."""
    links: dict[tuple[int, int], str] = {}
    for path, file_stat in walk_tree(source):
        if path and (entry := _make_tar_entry(f"{source}{path}", path[1:], file_stat, links)):
            yield f"{source}{path}", entry


def _make_tar_entry(
    path: str, name: str, file_stat: os.stat_result, links: dict[tuple[int, int], str]
) -> TarEntry | None:
    """Describe the file as the tar entry `name`, or return None for a socket.

    `links` tracks inodes: a further name of one becomes a hard link. Only regular files and
    directories get their extended attributes.
    """
    kind = find_kind(file_stat)
    if kind is None:
        return None
    link = os.readlink(path) if kind is TarKind.SYMLINK else ""  # noqa: PTH115 - a Path is slower
    if file_stat.st_nlink > 1 and kind is not TarKind.DIRECTORY:
        first = links.setdefault((file_stat.st_dev, file_stat.st_ino), name)
        if first != name:
            kind = TarKind.HARD_LINK
            link = first
    xattrs = _read_xattrs(path) if kind in {TarKind.REGULAR, TarKind.DIRECTORY} else {}
    return make_entry(name, file_stat, kind, link=link, xattrs=xattrs)


def _read_xattrs(path: str) -> dict[str, bytes]:
    names = os.listxattr(path, follow_symlinks=False)
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


class _FileReader(TarReader):
    """Supplies a tar member's data to the extractor from a file."""

    def __init__(self, path: str) -> None:
        self._path = path

    def copy_to(self, descriptor: int) -> None:
        source = os.open(self._path, _FILE_FLAGS)
        try:
            while chunk := os.read(source, CHUNK):
                write_all(descriptor, chunk)
        finally:
            os.close(source)

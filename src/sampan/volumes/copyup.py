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

_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_FILE = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC


def copy_tree(source: Path, target: Path, ids: IdMap | None = None) -> None:
    """Copy the content of directory `source` into the directory `target`, attributes included.

    With `ids`, the owners are mapped from that user namespace to host IDs.
    """
    change = make_extract_transform(ids) if ids else None
    with Extractor(target, layer=False) as extractor:
        for path, entry in _walk(source):
            extractor.add(change(entry) if change else entry, _Data(path))
        extractor.finish()
    _copy_attributes(source, target, ids)


def _copy_attributes(source: Path, target: Path, ids: IdMap | None) -> None:
    facts = source.stat()
    held = os.open(f"{target}/.", _DIRECTORY)  # the path may be that of a descriptor
    try:
        owner = (facts.st_uid, facts.st_gid)
        os.fchown(held, *(ids.to_host(*owner) if ids else owner))
        os.fchmod(held, stat.S_IMODE(facts.st_mode))
        os.utime(held, ns=(facts.st_atime_ns, facts.st_mtime_ns))
    finally:
        os.close(held)


def _walk(source: Path) -> Iterator[tuple[str, TarEntry]]:
    """Yield each file's path and entry, parents first; no recursion, as images nest deeply."""
    links: dict[tuple[int, int], str] = {}
    for path, facts in walk_tree(source):
        if path and (entry := _entry(f"{source}{path}", path[1:], facts, links)):
            yield f"{source}{path}", entry


def _entry(
    path: str, name: str, facts: os.stat_result, links: dict[tuple[int, int], str]
) -> TarEntry | None:
    """Describe the file as the tar entry `name`, or None for a socket; `links` tracks inodes."""
    kind = find_kind(facts)
    if kind is None:
        return None
    link = os.readlink(path) if kind is TarKind.SYMLINK else ""  # noqa: PTH115 - hot, and no Path
    if facts.st_nlink > 1 and kind is not TarKind.DIRECTORY:
        first = links.setdefault((facts.st_dev, facts.st_ino), name)
        if first != name:
            kind = TarKind.HARD_LINK
            link = first
    xattrs = _read_xattrs(path) if kind in {TarKind.REGULAR, TarKind.DIRECTORY} else {}
    return make_entry(name, facts, kind, link=link, xattrs=xattrs)


def _read_xattrs(path: str) -> dict[str, bytes]:
    names = os.listxattr(path, follow_symlinks=False)
    return {name: os.getxattr(path, name, follow_symlinks=False) for name in names}


class _Data(TarReader):
    """Supplies a tar member's data to the extractor from a file."""

    def __init__(self, path: str) -> None:
        self._path = path

    def copy_to(self, descriptor: int) -> None:
        source = os.open(self._path, _FILE)
        try:
            while piece := os.read(source, CHUNK):
                write_all(descriptor, piece)
        finally:
            os.close(source)

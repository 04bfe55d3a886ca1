"""Stream local files as a tar archive, generated incrementally."""

import os

from sampan.cli.type_hints import Iterator
from sampan.lib.tar.file_entries import find_kind, make_entry
from sampan.lib.tar.reader import TarEntry, TarKind
from sampan.lib.tar.writer import encode_header

CHUNK_BYTES = 1 << 18
BLOCK_BYTES = 512
END_OF_ARCHIVE = bytes(2 * BLOCK_BYTES)


class Packer:
    """A writer of files as tar members. Hard links within one stream are preserved.

    `owner` overrides the files' owners.
    """

    def __init__(self, *, owner: tuple[int, int] | None = None) -> None:
        self._owner = owner
        self._names_by_inode: dict[tuple[int, int], str] = {}

    def pack_file(self, path: str, name: str, *, follow: bool = False) -> Iterator[bytes]:
        """Yield the member of one file, or of a directory without its content; skip a socket.

        An inode that was already packed becomes a hard link. Timestamps are whole seconds. `follow`
        dereferences a symlink.
        """
        file_stat = os.stat(path) if follow else os.lstat(path)
        kind = find_kind(file_stat)
        if kind is None:
            return
        link = ""
        if kind is TarKind.SYMLINK:
            link = os.readlink(path)
        elif kind is TarKind.REGULAR and file_stat.st_nlink > 1:
            inode = (file_stat.st_dev, file_stat.st_ino)
            link = self._names_by_inode.setdefault(inode, name)
            link = "" if link == name else link
            kind = TarKind.HARD_LINK if link else kind
        # Fractional timestamps would need a PAX record for each file.
        entry = make_entry(name, file_stat, kind, link=link, owner=self._owner, in_seconds=True)
        yield encode_header(entry)
        if kind is TarKind.REGULAR:
            yield from _read_padded(path, file_stat.st_size)

    def pack_tree(self, root: str, prefix: str) -> Iterator[bytes]:
        """Yield the members of everything below `root`, sorted, with `prefix` before the names."""
        with os.scandir(root) as listing:
            entries = sorted(listing, key=lambda entry: entry.name)
        for entry in entries:
            yield from self.pack_file(entry.path, prefix + entry.name)
            if entry.is_dir(follow_symlinks=False):
                yield from self.pack_tree(entry.path, f"{prefix}{entry.name}/")


def _read_padded(path: str, size: int) -> Iterator[bytes]:
    """Yield exactly `size` bytes of the file, followed by padding to a full tar block.

    If the file's size has changed, the content is truncated or zero-filled to match the header.
    """
    remaining = size
    with open(path, "rb", buffering=0) as file:
        while remaining:
            chunk = file.read(min(remaining, CHUNK_BYTES)) or bytes(min(remaining, CHUNK_BYTES))
            remaining -= len(chunk)
            yield chunk
    if size % BLOCK_BYTES:
        yield bytes(-size % BLOCK_BYTES)


def pack_bytes(name: str, data: bytes) -> Iterator[bytes]:
    """Yield a tar member with this content and mode 0600."""
    yield encode_header(TarEntry(name=name, mode=0o600, size_bytes=len(data)))
    yield data + bytes(-len(data) % BLOCK_BYTES)

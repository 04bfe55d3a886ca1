"""Unpacks archives: layers into layer directories, and plain ones for ADD, cp and import.

`extract` reads a layer once, and decompresses, hashes and extracts it in that pass. The hash (the
diff ID) covers the entire uncompressed stream, including data after the end of the archive. A
failure leaves a partial tree, so callers extract into a stage that they can drop.
"""

import hashlib
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path

from msgspec import Struct

from sampan.lib.tar.reader import Bytes, Readable, TarReader
from sampan.linux.beneath import resolve_beneath
from sampan.linux.file_owner import act_as
from sampan.linux.idmap import IdMap
from sampan.linux.privileges import read_privileges
from sampan.linux.sync import BackgroundSync
from sampan.oci.digest import SHA256_PREFIX, Digest
from sampan.store.trees.decompress import Compression, open_decompressed
from sampan.store.trees.entry_owners import make_extract_transform, make_unmapped_to_root_transform
from sampan.store.trees.extractor import Extractor

_SYNC_EVERY_BYTES = 16 << 20
ReadAhead = Callable[[Readable], AbstractContextManager[Readable]]


class ExtractResult(Struct, frozen=True):
    """`size_bytes` is the sum of the files' sizes; `diff_id` is None if hashing was off."""

    diff_id: Digest | None
    size_bytes: int
    inodes: int
    compression: Compression


class _HashingReader:
    def __init__(self, source: Readable) -> None:
        self._source = source
        self._hash = hashlib.sha256()

    def read(self, size: int, /) -> Bytes:
        data = self._source.read(size)
        self._hash.update(data)
        return data

    @property
    def digest(self) -> Digest:
        return Digest(SHA256_PREFIX + self._hash.hexdigest())


class _WritebackReader:
    """A reader that starts writeback of `root` as the data is extracted there."""

    def __init__(self, source: Readable, root: Path) -> None:
        self._source = source
        self._early_sync = BackgroundSync(root, _SYNC_EVERY_BYTES)

    def read(self, size: int, /) -> Bytes:
        data = self._source.read(size)
        self._early_sync.record_write(len(data))
        return data

    def close(self) -> None:
        """Wait for the running writeback; the source stays open."""
        self._early_sync.wait()  # its descriptor keeps the tree from being unmounted


def extract(
    source: Readable,
    root: Path,
    *,
    hash_uncompressed: bool = True,
    read_ahead: ReadAhead = nullcontext,
) -> ExtractResult:
    """Unpack a layer, compressed or not, into the empty directory `root`.

    A caller that hashes an uncompressed layer itself can turn `hash_uncompressed` off. `read_ahead`
    may read a compressed layer in another thread. Raises InvalidArgument, DataLoss, OSError.
    """
    compression, decompressed = open_decompressed(source)
    hasher = None
    if hash_uncompressed or compression is not Compression.PLAIN:
        decompressed = hasher = _HashingReader(decompressed)
    if compression is Compression.PLAIN:
        read_ahead = nullcontext
    with read_ahead(decompressed) as stream, Extractor(root, layer=True) as extractor:
        reader = TarReader(stream)
        for entry in reader:
            extractor.add(entry, reader)
        reader.drain()
        extractor.finish()
        diff_id = None if hasher is None else hasher.digest
        return ExtractResult(diff_id, extractor.size_bytes, extractor.inodes, compression)


def extract_archive(
    source: Readable,
    root: Path,
    *,
    into: str = "/",
    owner: tuple[int, int] | None = None,
    keep_directories: bool = False,
    reject_escapes: bool = False,
    ids: IdMap | None = None,
    write_back: bool = False,
) -> None:
    """Unpack an archive, compressed or not, at `into` inside the tree `root`.

    Symlinks resolve as in a chroot of `root`. `owner` overrides the members' owners. With
    `keep_directories`, a file never replaces a directory, or vice versa. `reject_escapes` rejects
    relative names that lead above `into`. `ids` is the ID map of the tree's user namespace; the
    archive and `owner` use IDs inside that namespace. `write_back` starts writeback early, for a
    tree that is synced next.

    Raises InvalidArgument, DataLoss, NoSpace and OSError; files already extracted remain.
    """
    daemon_ids = read_privileges().ids
    transform = (
        make_extract_transform(ids)
        if ids
        else daemon_ids and make_unmapped_to_root_transform(daemon_ids)
    )
    parts = resolve_beneath(root, into).relative_to(root).parts
    _, decompressed = open_decompressed(source)
    with (
        closing(_WritebackReader(decompressed, root))
        if write_back
        else nullcontext(decompressed) as stream,
        act_as(ids.root if ids else None),
        Extractor(
            root,
            layer=False,
            into=parts,
            owner=ids.to_host(*owner) if owner and ids else owner,
            keep_directories=keep_directories,
            reject_escapes=reject_escapes,
        ) as extractor,
    ):
        reader = TarReader(stream)
        for entry in reader:
            extractor.add(transform(entry) if transform else entry, reader)
        reader.drain()
        extractor.finish()

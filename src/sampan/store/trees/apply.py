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
from sampan.linux.sync import EarlySync
from sampan.oci.digest import SHA256_PREFIX, Digest
from sampan.store.trees.decompress import Compression, open_decompressed
from sampan.store.trees.entry_owners import to_machine, unmapped_to_root
from sampan.store.trees.extractor import Extractor

_SYNC_EVERY_BYTES = 16 << 20
Ahead = Callable[[Readable], AbstractContextManager[Readable]]


class Unpacked(Struct, frozen=True):
    """`size_bytes` is the sum of the files' sizes; `diff_id` is None if hashing was off."""

    diff_id: Digest | None
    size_bytes: int
    inodes: int
    compression: Compression


class _Hashing:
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


class _Syncing:
    """A reader that starts writeback of `root` as the data is extracted there."""

    def __init__(self, source: Readable, root: Path) -> None:
        self._source = source
        self._early = EarlySync(root, _SYNC_EVERY_BYTES)

    def read(self, size: int, /) -> Bytes:
        data = self._source.read(size)
        self._early.record_write(len(data))
        return data

    def close(self) -> None:
        self._early.wait()  # its descriptor keeps the tree from being unmounted


def extract(
    source: Readable, root: Path, *, hash_uncompressed: bool = True, ahead: Ahead = nullcontext
) -> Unpacked:
    """Unpack a layer, compressed or not, into the empty directory `root`.

    A caller that hashes an uncompressed layer itself can turn `hash_uncompressed` off. `read_ahead`
    may read a compressed layer in another thread. Raises InvalidArgument, DataLoss, OSError.
    """
    compression, plain = open_decompressed(source)
    hashing = None
    if hash_uncompressed or compression is not Compression.PLAIN:
        plain = hashing = _Hashing(plain)
    if compression is Compression.PLAIN:
        ahead = nullcontext
    with ahead(plain) as files, Extractor(root, layer=True) as extractor:
        reader = TarReader(files)
        for entry in reader:
            extractor.add(entry, reader)
        reader.drain()
        extractor.finish()
        diff_id = None if hashing is None else hashing.digest
        return Unpacked(diff_id, extractor.size_bytes, extractor.inodes, compression)


def plain_extract(
    source: Readable,
    root: Path,
    *,
    into: str = "/",
    owner: tuple[int, int] | None = None,
    keep_directories: bool = False,
    refuse_climbing: bool = False,
    ids: IdMap | None = None,
    write_back: bool = False,
) -> None:
    """Unpack an archive, compressed or not, at `into` inside the tree `root`.

    Symlinks resolve as in a chroot of `root`. `owner` overrides the members' owners. With
    `keep_directories`, a file never replaces a directory, or vice versa. `refuse_climbing` rejects
    relative names that lead above `into`. `ids` is the ID map of the tree's user namespace; the
    archive and `owner` use IDs inside that namespace. `write_back` starts writeback early, for a
    tree that is synced next.

    Raises InvalidArgument, DataLoss, NoSpace and OSError; files already extracted remain.
    """
    own = read_privileges().ids
    change = to_machine(ids) if ids else own and unmapped_to_root(own)
    parts = resolve_beneath(root, into).relative_to(root).parts
    _, plain = open_decompressed(source)
    with (
        closing(_Syncing(plain, root)) if write_back else nullcontext(plain) as files,
        act_as(ids.root if ids else None),
        Extractor(
            root,
            layer=False,
            into=parts,
            owner=ids.to_host(*owner) if owner and ids else owner,
            keep_directories=keep_directories,
            refuse_climbing=refuse_climbing,
        ) as extractor,
    ):
        reader = TarReader(files)
        for entry in reader:
            extractor.add(change(entry) if change else entry, reader)
        reader.drain()
        extractor.finish()

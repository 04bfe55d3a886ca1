"""Deterministic layer compression for registries: equal tar files give equal blobs.

gzip            the default
zstd            smaller and quicker to unpack
uncompressed    the tar itself
"""

import zlib
from collections.abc import Callable, Generator
from typing import Protocol

import zstandard
from isal import isal_zlib
from msgspec import Struct

from sampan.lib.tar.reader import CHUNK, Bytes
from sampan.oci import mediatypes
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.store.content import ContentStore
from sampan.store.leases import Lease
from sampan.store.trees.decompress import MAGIC_BYTES, Compression, detect, open_decompressed

LEVEL = 1  # compresses about like zlib's level 3, several times faster
_GZIP_WINDOW = 31  # selects a gzip header, without a timestamp

_OCI_TYPES = {
    Compression.PLAIN: mediatypes.OCI_LAYER,
    Compression.GZIP: mediatypes.OCI_LAYER_GZIP,
    Compression.ZSTD: mediatypes.OCI_LAYER_ZSTD,
}
_DOCKER_TYPES = _OCI_TYPES | {
    Compression.PLAIN: mediatypes.DOCKER_LAYER,
    Compression.GZIP: mediatypes.DOCKER_LAYER_GZIP,
    Compression.ZSTD: mediatypes.DOCKER_LAYER_ZSTD,
}


class Form(Struct, frozen=True):
    """The compression for layers; `forces` also recompresses differently compressed ones."""

    compression: Compression = Compression.GZIP
    level: int | None = None
    forces: bool = False
    is_oci: bool = True


class _Packer(Protocol):
    def compress(self, data: Bytes, /) -> bytes: ...
    def flush(self) -> bytes: ...


def describe_compressed(content: ContentStore, blob: Descriptor) -> Descriptor | None:
    """Return a blob's descriptor if it is gzip or zstd, which registries accept; else None."""
    compression = _detect_compression(content, blob)
    if compression not in {Compression.GZIP, Compression.ZSTD}:
        return None
    if mediatypes.is_layer(blob.mediaType) and blob.mediaType not in mediatypes.UNCOMPRESSED_LAYERS:
        return Descriptor(mediaType=blob.mediaType, digest=blob.digest, size=blob.size)
    return describe_layer(blob.digest, blob.size, compression)


def describe_layer(digest: Digest, size_bytes: int, compression: Compression) -> Descriptor:
    """Build a layer's descriptor, with a Docker media type, or OCI's for zstd."""
    types = _OCI_TYPES if compression is Compression.ZSTD else _DOCKER_TYPES
    media_type = types.get(compression, mediatypes.DOCKER_LAYER)
    return Descriptor(mediaType=media_type, digest=digest, size=size_bytes)


def compress(content: ContentStore, blob: Descriptor, lease: Lease) -> Descriptor:
    """Store a gzip copy of a layer, protected by `lease`; return its descriptor."""
    return Repacking(content, blob, lease, Form(is_oci=False)).run()


def pack(content: ContentStore, blob: Descriptor, lease: Lease, form: Form) -> Descriptor:
    """Return the layer's descriptor in this format, storing a new leased blob if needed.

    A gzip or zstd layer keeps its compression unless `layer_format.forces` is set.
    """
    compression = _detect_compression(content, blob)
    is_kept = compression in _OCI_TYPES and compression is not Compression.PLAIN
    if compression is form.compression or (is_kept and not form.forces):
        names = _OCI_TYPES if form.is_oci else _DOCKER_TYPES
        return Descriptor(mediaType=names[compression], digest=blob.digest, size=blob.size)
    return Repacking(content, blob, lease, form).run()


def _detect_compression(content: ContentStore, blob: Descriptor) -> Compression:
    with content.open(blob.digest) as file:
        return detect(file.read(MAGIC_BYTES))


class Repacking:
    """Stores a copy of a layer in another compression; `lease` protects the new blob."""

    result: Descriptor  # set when `write` is exhausted

    def __init__(self, content: ContentStore, blob: Descriptor, lease: Lease, form: Form) -> None:
        self._content = content
        self._blob = blob
        self._lease = lease
        self._form = form
        self.read_bytes = 0  # read from the source blob

    def run(self) -> Descriptor:
        """Write the new blob and return its descriptor. Blocks."""
        for _ in self.write():
            pass
        return self.result

    def write(self) -> Generator[bytes, None, None]:
        """Write the new blob, yielding its non-empty chunks, then set `result`. Blocks."""
        form = self._form
        packer = _PACKERS[form.compression](form.level)
        with self._content.open(self._blob.digest) as file, self._content.writer() as writer:
            _, plain = open_decompressed(file)
            more = True
            while more:
                data = plain.read(CHUNK)
                more, self.read_bytes = bool(data), file.tell()
                if piece := packer.compress(data) if more else packer.flush():
                    writer.write(piece)
                    yield piece
            self._lease.add_content(writer.digest)
            info = writer.commit()
        kind = (_OCI_TYPES if form.is_oci else _DOCKER_TYPES)[form.compression]
        self.result = Descriptor(mediaType=kind, digest=info.digest, size=info.size_bytes)


class _Plain:
    def compress(self, data: Bytes, /) -> bytes:
        return bytes(data)

    def flush(self) -> bytes:
        return b""


def _make_gzip_packer(level: int | None) -> _Packer:
    if level is None:
        packer: _Packer = isal_zlib.compressobj(LEVEL, isal_zlib.DEFLATED, _GZIP_WINDOW)
        return packer
    return zlib.compressobj(level, zlib.DEFLATED, _GZIP_WINDOW)


def _make_zstd_packer(level: int | None) -> _Packer:
    packer: _Packer = zstandard.ZstdCompressor(
        level=3 if level is None else max(level, 1)
    ).compressobj()
    return packer


_PACKERS: dict[Compression, Callable[[int | None], _Packer]] = {
    Compression.PLAIN: lambda _: _Plain(),
    Compression.GZIP: _make_gzip_packer,
    Compression.ZSTD: _make_zstd_packer,
}


def as_oci(layer: Descriptor) -> Descriptor:
    """Replace Docker's media type of a gzip layer by OCI's."""
    if layer.mediaType != mediatypes.DOCKER_LAYER_GZIP:
        return layer
    return Descriptor(mediaType=mediatypes.OCI_LAYER_GZIP, digest=layer.digest, size=layer.size)

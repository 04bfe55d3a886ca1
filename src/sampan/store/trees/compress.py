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
from sampan.store.trees.decompress import (
    MAGIC_BYTES,
    Compression,
    detect_compression,
    open_decompressed,
)

ISAL_GZIP_LEVEL = 1  # compresses about like zlib's level 3, several times faster
_GZIP_WBITS = 31  # selects a gzip header, without a timestamp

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


class LayerFormat(Struct, frozen=True):
    """The compression for layers; `force_compression` also converts compressed ones."""

    compression: Compression = Compression.GZIP
    level: int | None = None
    force_compression: bool = False
    is_oci: bool = True


class _Compressor(Protocol):
    def compress(self, data: Bytes, /) -> bytes: ...
    def flush(self) -> bytes: ...


def describe_compressed(content: ContentStore, blob: Descriptor) -> Descriptor | None:
    """Return a blob's descriptor if it is gzip or zstd, which registries accept; else None.

    The content decides. A compressed layer's media type is kept; any other is corrected.
    """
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


def compress_gzip(content: ContentStore, blob: Descriptor, lease: Lease) -> Descriptor:
    """Store a gzip copy of a layer, protected by `lease`; return its descriptor."""
    return Recompressor(content, blob, lease, LayerFormat(is_oci=False)).run()


def ensure_format(
    content: ContentStore, blob: Descriptor, lease: Lease, layer_format: LayerFormat
) -> Descriptor:
    """Return the layer's descriptor in this format, storing a new leased blob if needed.

    A gzip or zstd layer keeps its compression unless `layer_format.force_compression` is set.
    """
    compression = _detect_compression(content, blob)
    is_supported = compression in _OCI_TYPES and compression is not Compression.PLAIN
    if compression is layer_format.compression or (
        is_supported and not layer_format.force_compression
    ):
        media_types = _OCI_TYPES if layer_format.is_oci else _DOCKER_TYPES
        return Descriptor(mediaType=media_types[compression], digest=blob.digest, size=blob.size)
    return Recompressor(content, blob, lease, layer_format).run()


def _detect_compression(content: ContentStore, blob: Descriptor) -> Compression:
    """Detect a stored blob's compression by its first bytes. Raises BlobNotFound."""
    with content.open(blob.digest) as file:
        return detect_compression(file.read(MAGIC_BYTES))


class Recompressor:
    """Stores a copy of a layer in another compression; `lease` protects the new blob."""

    result: Descriptor  # set when `write` is exhausted

    def __init__(
        self, content: ContentStore, blob: Descriptor, lease: Lease, layer_format: LayerFormat
    ) -> None:
        self._content = content
        self._blob = blob
        self._lease = lease
        self._format = layer_format
        self.read_bytes = 0  # read from the source blob

    def run(self) -> Descriptor:
        """Write the new blob and return its descriptor. Blocks."""
        for _ in self.write():
            pass
        return self.result

    def write(self) -> Generator[bytes, None, None]:
        """Write the new blob, yielding its non-empty chunks, then set `result`. Blocks."""
        layer_format = self._format
        compressor = _COMPRESSOR_FACTORIES[layer_format.compression](layer_format.level)
        with self._content.open(self._blob.digest) as file, self._content.writer() as writer:
            _, stream = open_decompressed(file)
            has_more = True
            while has_more:
                data = stream.read(CHUNK)
                has_more = bool(data)
                self.read_bytes = file.tell()
                if chunk := compressor.compress(data) if has_more else compressor.flush():
                    writer.write(chunk)
                    yield chunk
            self._lease.add_content(writer.digest)
            info = writer.commit()
        media_type = (_OCI_TYPES if layer_format.is_oci else _DOCKER_TYPES)[
            layer_format.compression
        ]
        self.result = Descriptor(mediaType=media_type, digest=info.digest, size=info.size_bytes)


class _NullCompressor:
    def compress(self, data: Bytes, /) -> bytes:
        return bytes(data)

    def flush(self) -> bytes:
        return b""


def _make_gzip_compressor(level: int | None) -> _Compressor:
    """Return a gzip compressor: zlib at `level`, or the faster ISA-L for None."""
    if level is None:
        compressor: _Compressor = isal_zlib.compressobj(
            ISAL_GZIP_LEVEL, isal_zlib.DEFLATED, _GZIP_WBITS
        )
        return compressor
    return zlib.compressobj(level, zlib.DEFLATED, _GZIP_WBITS)


def _make_zstd_compressor(level: int | None) -> _Compressor:
    """Return a zstd compressor at `level`, but at least 1; the default is 3."""
    compressor: _Compressor = zstandard.ZstdCompressor(
        level=3 if level is None else max(level, 1)
    ).compressobj()
    return compressor


_COMPRESSOR_FACTORIES: dict[Compression, Callable[[int | None], _Compressor]] = {
    Compression.PLAIN: lambda _: _NullCompressor(),
    Compression.GZIP: _make_gzip_compressor,
    Compression.ZSTD: _make_zstd_compressor,
}


def to_oci_media_type(layer: Descriptor) -> Descriptor:
    """Replace Docker's media type of a gzip layer by OCI's, keeping only digest and size.

    Other layers are returned unchanged.
    """
    if layer.mediaType != mediatypes.DOCKER_LAYER_GZIP:
        return layer
    return Descriptor(mediaType=mediatypes.OCI_LAYER_GZIP, digest=layer.digest, size=layer.size)

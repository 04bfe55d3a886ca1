"""Decompress gzip, zstd, bzip2 and xz streams, detected by magic bytes; pass others through.

Concatenated members form one stream, and trailing zeros (tape padding) are ignored. Output is
bounded per read, so a decompression bomb cannot exhaust memory.
"""

import bz2
import lzma
from collections.abc import Callable
from enum import StrEnum
from typing import Protocol, cast

import zstandard
from isal import igzip_lib

from sampan.errors import DataLoss
from sampan.lib.tar.reader import CHUNK, Bytes, Readable

MAGIC_BYTES = 6


class Compression(StrEnum):
    PLAIN = "plain"
    GZIP = "gzip"
    ZSTD = "zstd"
    BZIP2 = "bzip2"
    XZ = "xz"


_MAGIC = (
    (b"\x1f\x8b\x08", Compression.GZIP),
    (b"\x28\xb5\x2f\xfd", Compression.ZSTD),
    (b"BZh", Compression.BZIP2),
    (b"\xfd7zXZ\0", Compression.XZ),
)


class CorruptCompression(DataLoss):
    def __init__(self, compression: Compression, reason: str) -> None:
        super().__init__(f"{compression}: {reason}")


def detect_compression(head: bytes) -> Compression:
    """Recognise a compression by a stream's first MAGIC_BYTES bytes."""
    for magic, compression in _MAGIC:
        if head.startswith(magic):
            return compression
    return Compression.PLAIN


class _PrefixedReader:
    """A stream with its first bytes put back."""

    def __init__(self, head: bytes, source: Readable) -> None:
        self._head = head
        self._source = source

    def read(self, size: int, /) -> Bytes:
        if self._head:
            chunk = self._head[:size]
            self._head = self._head[size:]
            return chunk
        return self._source.read(size)


def peek(source: Readable, size: int) -> tuple[bytes, Readable]:
    """Return a stream's first `size` bytes (fewer at EOF), and a reader that replays them."""
    head = b""
    while len(head) < size:
        chunk = source.read(CHUNK)
        if not chunk:
            break
        head += chunk
    return head[:size], _PrefixedReader(head, source)


def open_decompressed(source: Readable) -> tuple[Compression, Readable]:
    """Return a stream's compression and a decompressing reader.

    Reading corrupt data raises CorruptCompression.
    """
    head, stream = peek(source, MAGIC_BYTES)
    compression = detect_compression(head)
    if compression is Compression.PLAIN:
        return compression, stream
    return compression, _DecompressingReader(stream, compression)


class _Decompressor(Protocol):
    """The interface that bz2, lzma and isal share."""

    @property
    def eof(self) -> bool: ...
    @property
    def needs_input(self) -> bool: ...
    @property
    def unused_data(self) -> bytes: ...
    def decompress(self, data: Bytes, max_length: int) -> bytes: ...


class _ZstdDecompressor:
    """Adapts zstandard to `_Decompressor`; its blocks bound the output (128 KiB each)."""

    def __init__(self) -> None:
        self._inner = zstandard.ZstdDecompressor(max_window_size=1 << 27).decompressobj()
        self._pending = memoryview(b"")

    @property
    def eof(self) -> bool:
        return bool(self._inner.eof)

    @property
    def unused_data(self) -> bytes:
        return bytes(self._inner.unused_data) + bytes(self._pending)

    @property
    def needs_input(self) -> bool:
        return not self._pending

    def decompress(self, data: Bytes, max_length: int) -> bytes:
        """Decompress the next 1 KiB of pending input; `max_length` is ignored."""
        if data:  # the caller passes data only if `needs_input`
            self._pending = memoryview(data)
        chunk = self._pending[:_ZSTD_INPUT_BYTES]
        self._pending = self._pending[_ZSTD_INPUT_BYTES:]
        return bytes(self._inner.decompress(chunk))


_ZSTD_INPUT_BYTES = 1024  # holds at most 256 blocks, 32 MiB

_DECOMPRESSOR_FACTORIES: dict[Compression, Callable[[], _Decompressor]] = {
    Compression.GZIP: lambda: igzip_lib.IgzipDecompressor(flag=igzip_lib.DECOMP_GZIP),
    Compression.ZSTD: _ZstdDecompressor,
    Compression.BZIP2: bz2.BZ2Decompressor,
    Compression.XZ: lambda: lzma.LZMADecompressor(memlimit=256 << 20),
}
_DECOMPRESSION_ERRORS: tuple[type[Exception], ...] = (
    OSError,
    EOFError,
    lzma.LZMAError,
    zstandard.ZstdError,
    cast("type[Exception]", igzip_lib.IsalError),  # the type stub declares an instance
)


class _DecompressingReader:
    def __init__(self, source: Readable, compression: Compression) -> None:
        self._source = source
        self._compression = compression
        self._decompressor = _DECOMPRESSOR_FACTORIES[compression]()

    def read(self, size: int, /) -> Bytes:
        """Return the next decompressed chunk, or b"" at the end; zstd may exceed `size`.

        Raises CorruptCompression for corrupt or truncated data.
        """
        while True:
            if self._decompressor.eof and not self._start_next_member():
                return b""
            data: Bytes = b""
            if self._decompressor.needs_input:
                data = self._source.read(CHUNK)
                if not data:
                    raise CorruptCompression(self._compression, "unexpected EOF")
            try:
                chunk = self._decompressor.decompress(data, size)
            except _DECOMPRESSION_ERRORS as error:
                raise CorruptCompression(self._compression, str(error)) from error
            if chunk:
                return chunk

    def _start_next_member(self) -> bool:
        """Start decompressing the next concatenated member, skipping zeros; return False at EOF.

        Raises CorruptCompression if other data follows.
        """
        rest = self._decompressor.unused_data
        while True:
            rest = rest.lstrip(b"\0")
            if len(rest) >= MAGIC_BYTES:
                break
            data = self._source.read(CHUNK)
            if not data:
                break
            rest += data
        if not rest:
            return False
        if detect_compression(rest) is not self._compression:
            raise CorruptCompression(self._compression, "invalid header after the end")
        self._source = _PrefixedReader(rest, self._source)
        self._decompressor = _DECOMPRESSOR_FACTORIES[self._compression]()
        return True

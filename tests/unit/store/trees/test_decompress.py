import bz2
import gzip
import io
import lzma
import os

import pytest
import zstandard

from sampan.errors import DataLoss
from sampan.store.trees.decompress import Compression, open_decompressed

PACK = {
    Compression.PLAIN: bytes,
    Compression.GZIP: gzip.compress,
    Compression.ZSTD: lambda data: zstandard.ZstdCompressor().compress(data),
    Compression.BZIP2: bz2.compress,
    Compression.XZ: lzma.compress,
}
COMPRESSED = [kind for kind in Compression if kind is not Compression.PLAIN]


def read_all(source, size=10_000):
    compression, plain = open_decompressed(source)
    received = bytearray()
    while piece := plain.read(size):
        received += piece
    return compression, bytes(received)


class Dribble(io.BytesIO):
    def read(self, size=-1):
        return super().read(min(size, 7))


@pytest.mark.parametrize("kind", list(Compression))
@pytest.mark.parametrize("source", [io.BytesIO, Dribble])
def test_each_kind_is_detected_and_unpacked(kind, source):
    data = os.urandom(3_000) + b"sampan" * 4_000
    assert read_all(source(PACK[kind](data))) == (kind, data)


@pytest.mark.parametrize("kind", COMPRESSED)
def test_concatenated_members_are_one_stream_and_padding_is_ignored(kind):
    packed = PACK[kind](b"one ") + PACK[kind](b"two") + bytes(1000)
    assert read_all(io.BytesIO(packed)) == (kind, b"one two")


@pytest.mark.parametrize("kind", COMPRESSED)
def test_a_stream_that_ends_early_is_data_loss(kind):
    packed = PACK[kind](os.urandom(5000))
    for cut in (len(packed) - 1, len(packed) // 2):
        with pytest.raises(DataLoss, match="unexpected EOF"):
            read_all(io.BytesIO(packed[:cut]))


@pytest.mark.parametrize("kind", [Compression.GZIP, Compression.BZIP2, Compression.XZ])
def test_a_flipped_bit_is_data_loss(kind):
    packed = bytearray(PACK[kind](b"sampan " * 1000))
    packed[len(packed) // 2] ^= 0xFF
    with pytest.raises(DataLoss):
        read_all(io.BytesIO(bytes(packed)))


def test_a_wrong_gzip_checksum_and_garbage_behind_the_end_are_data_loss():
    packed = gzip.compress(b"sampan")
    for wrong in (packed[:-8] + bytes(4) + packed[-4:], packed + b"garbage"):
        with pytest.raises(DataLoss):
            read_all(io.BytesIO(wrong))


def test_bombs_are_decompressed_in_bounded_chunks():
    packed = gzip.compress(bytes(8 << 20))
    _, plain = open_decompressed(io.BytesIO(packed))
    assert len(plain.read(1 << 16)) <= 1 << 16


def test_short_and_empty_streams_are_plain():
    assert read_all(io.BytesIO(b"")) == (Compression.PLAIN, b"")
    assert read_all(io.BytesIO(b"\x1f")) == (Compression.PLAIN, b"\x1f")


def test_a_zstd_bomb_is_decompressed_in_bounded_chunks():
    packer = zstandard.ZstdCompressor(level=1).compressobj()
    zeros = bytes(1 << 20)
    bomb = b"".join(packer.compress(zeros) for _ in range(1024)) + packer.flush()
    _, plain = open_decompressed(io.BytesIO(bomb))
    assert max(len(plain.read(10_000)) for _ in range(16)) <= 64 << 20

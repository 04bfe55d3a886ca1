"""Mutated archives: whatever is in them, nothing outside of the tree changes and nothing hangs."""

import bz2
import gzip
import io
import lzma
import os
import shutil
import tarfile
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path

import pytest
import zstandard
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from sampan.errors import SampanError
from sampan.store.trees.apply import extract, extract_archive
from support.tarballs import member, packed

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="device nodes need root")

NAMES = st.lists(
    st.sampled_from(["a", "b", "..", ".", "", ".wh.a", ".wh..wh..opq", ".wh...", "up", "é" * 90]),
    min_size=1,
    max_size=5,
).map("/".join)
LINKS = st.one_of(NAMES, st.sampled_from(["/", "/outside", "../outside", "../../outside/secret"]))
KINDS = st.sampled_from([bytes([flag]) for flag in b"052163SV"])  # tar's types, and one unknown
PAX_KEYS = st.sampled_from(
    [
        *("SCHILY.xattr.user.a", "SCHILY.xattr.trusted.overlay.redirect"),
        *("SCHILY.xattr.security.capability", "SCHILY.xattr.bad"),
        *("GNU.sparse.major", "GNU.sparse.map", "GNU.sparse.realsize", "size"),
    ]
)
PACK = [
    bytes,
    lambda data: gzip.compress(data, 1),
    zstandard.ZstdCompressor(level=1).compress,
    bz2.compress,
    lambda data: lzma.compress(data, preset=0),
]
FEW = settings(
    max_examples=250,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)


class Archive(bytes):
    """In a failure's text, something to put into a test as it is."""

    def __repr__(self):
        return f"zlib.decompress({zlib.compress(self, 9)!r})"


@st.composite
def members(draw):
    def one_of(*choices):
        return draw(st.sampled_from(choices))

    kind = draw(KINDS)
    return member(
        draw(NAMES),
        one_of(b"", b"x", b"y" * 1000) if kind == tarfile.REGTYPE else b"",
        kind=kind,
        link=draw(LINKS),
        mode=one_of(0o644, 0o755, 0o6777, 0),
        mtime=one_of(0, 1, 1 << 33, -1),
        uid=one_of(0, 1000, 1 << 20, 1 << 40),
        pax_headers=one_of({}, {draw(PAX_KEYS): one_of("1", "0,1", "../x", "9" * 19)}),
    )


@st.composite
def archives(draw):
    fmt = draw(st.sampled_from([tarfile.GNU_FORMAT, tarfile.PAX_FORMAT]))
    data = bytearray(packed(*draw(st.lists(members(), min_size=1, max_size=6)), fmt=fmt))
    for _ in range(draw(st.integers(0, 3))):
        data[draw(st.integers(0, min(len(data), 4096) - 1))] = draw(st.integers(0, 255))
    mend(data, draw(st.booleans()))
    return Archive(data[: draw(st.sampled_from([len(data), len(data) // 2, 700]))])


def mend(data, wanted):
    """Right checksums, so that changed headers aren't refused for these alone."""
    for at in range(0, len(data) - 511, 512) if wanted else ():
        if data[at + 257 : at + 262] == b"ustar":
            data[at + 148 : at + 156] = b" " * 8
            data[at + 148 : at + 156] = b"%06o\0 " % sum(data[at : at + 512])


@pytest.fixture
def world():
    """Not below pytest's folder: its names are long, and each example makes the tree anew."""
    home = Path(tempfile.mkdtemp(prefix="fuzz-"))
    yield home
    shutil.rmtree(home)


def prepared(home):
    root = home / "root"
    outside = home / "outside"
    for folder in (root, outside):
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir()
    (outside / "secret").write_text("secret")
    (root / "up").symlink_to("../outside")
    return root


def check_outside(home):
    file_stat = (home / "outside/secret").stat()
    assert [path.name for path in (home / "outside").iterdir()] == ["secret"]
    assert (home / "outside/secret").read_text() == "secret"
    assert (file_stat.st_nlink, file_stat.st_mode & 0o7777, file_stat.st_uid) == (1, 0o644, 0)
    assert sorted(path.name for path in home.iterdir()) == ["outside", "root"]


@FEW
@given(data=archives(), pack=st.sampled_from(PACK), layer=st.booleans())
def test_archives_extract_inside_the_root_or_raise_a_sampan_error(world, data, pack, layer):
    root = prepared(world)
    try:
        if layer:
            extract(io.BytesIO(pack(data)), root)
        else:
            extract_archive(io.BytesIO(pack(data)), root, into="/up/../a")
    except SampanError:
        pass
    except (FileNotFoundError, NotADirectoryError):
        assert not layer  # the folder to unpack in isn't there
    check_outside(world)


@FEW
@given(data=st.binary(max_size=2000), magic=st.sampled_from([b"", b"\x1f\x8b\x08", b"BZh9"]))
def test_random_bytes_raise_a_sampan_error(world, data, magic):
    root = prepared(world)
    with suppress(SampanError):
        extract(io.BytesIO(magic + data), root)
    check_outside(world)

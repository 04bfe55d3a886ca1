"""Archives made by the standard library and by GNU tar are read as they were meant."""

import io
import os
import struct
import subprocess
import tarfile
import time
from types import SimpleNamespace

import pytest

from sampan.lib.tar.pax import CorruptTar, parse_pax_records, sum_bytes
from sampan.lib.tar.reader import TarEntry, TarKind, TarReader, UnexpectedEof
from sampan.lib.tar.writer import TarWriter, encode_header
from support.tarballs import bare, packed


def dribble(data, step):
    """Return a source that gives a few bytes at a time, as a socket may."""
    source = io.BytesIO(data)
    return SimpleNamespace(read=lambda size: source.read(min(size, step)))


def entries(data):
    return list(TarReader(io.BytesIO(data)))


def file(name, body=b"", **facts):
    return bare(name, size=len(body), **facts), body


def patch_header(at, value, size=0):
    """Return a header with `value` written at an offset, and the checksum that fits."""
    block = bytearray(encode_header(TarEntry(name="x", size_bytes=size)))
    block[at : at + len(value)] = value
    block[148:156] = b" " * 8
    block[148:156] = b"%06o\0 " % sum(block)
    return bytes(block)


FORMATS = [tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT]
TWO_FILES = packed(file("a", b"x" * 1000), file("b", b"y"), fmt=tarfile.USTAR_FORMAT)


@pytest.mark.parametrize("fmt", FORMATS)
@pytest.mark.parametrize("step", [1 << 20, 700, 511, 13])
def test_members_and_data_round_trip(fmt, step):
    long = "/".join(["directory"] * 12) + "/file"
    data = packed(
        file("a", b"hello", mode=0o4755, uid=7, gid=8, mtime=1234),
        file(long, b"x" * 1500),
        file("link", type=tarfile.SYMTYPE, linkname="../a"),
        file("hard", type=tarfile.LNKTYPE, linkname="a"),
        file("null", type=tarfile.CHRTYPE, devmajor=1, devminor=3),
        file("pipe", type=tarfile.FIFOTYPE),
        file("dir", type=tarfile.DIRTYPE, mode=0o1777),
        fmt=fmt,
    )
    reader = TarReader(dribble(data, step))
    contents = [(entry, reader.read_all(4096)) for entry in reader]
    assert [entry.name.rstrip("/") for entry, _ in contents] == [
        "a", long, "link", "hard", "null", "pipe", "dir"
    ]  # fmt: skip
    first = contents[0][0]
    assert (first.mode, first.uid, first.gid, first.mtime_ns) == (0o4755, 7, 8, 1234 * 10**9)
    assert [body for _, body in contents[:2]] == [b"hello", b"x" * 1500]
    assert [entry.kind for entry, _ in contents[2:]] == [
        TarKind.SYMLINK, TarKind.HARD_LINK, TarKind.CHARACTER, TarKind.FIFO, TarKind.DIRECTORY
    ]  # fmt: skip
    assert contents[2][0].link == "../a"
    assert contents[4][0].device == (1, 3)


@pytest.mark.parametrize("fmt", [tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
def test_long_names_and_large_owners_in_gnu_and_pax_formats(fmt):
    name = "n" * 300
    link = "l" * 300
    owners = {"uid": 3_000_000_000, "gid": 2**31}
    (entry,) = entries(packed(file(name, type=tarfile.SYMTYPE, linkname=link, **owners), fmt=fmt))
    assert (entry.name, entry.link, entry.uid, entry.gid) == (name, link, *owners.values())


def test_times_before_1970_and_fractions():
    data = packed(file("a", mtime=-5.25), file("b", mtime=1.5))
    assert [entry.mtime_ns for entry in entries(data)] == [-5_250_000_000, 1_500_000_000]


def test_names_that_are_not_utf8_survive(tmp_path):
    name = os.fsdecode(b"caf\xe9")
    (tmp_path / name).write_bytes(b"x")
    data = subprocess.check_output(["tar", "-cf", "-", "."], cwd=tmp_path)
    assert f"./{name}" in {entry.name for entry in entries(data)}


def test_xattrs_are_read():
    (entry,) = entries(packed(file("a", pax_headers={"SCHILY.xattr.user.note": "v\n=1"})))
    assert entry.xattrs == {"user.note": b"v\n=1"}


@pytest.mark.parametrize("version", ["", "0.0", "0.1", "1.0"])
@pytest.mark.parametrize("pieces", [3, 60])
def test_sparse_files_of_gnu_tar(tmp_path, version, pieces):
    path = tmp_path / "sparse"
    with path.open("wb") as out:
        for number in range(pieces):
            out.seek(number * 200_000)
            out.write(b"%d" % number * 1000)
        out.truncate(pieces * 200_000 + 12345)
    (tmp_path / "after").write_bytes(b"after")
    options = ["--format=pax", f"--sparse-version={version}"] if version else ["--format=gnu"]
    data = subprocess.check_output(["tar", "-cSf", "-", *options, "sparse", "after"], cwd=tmp_path)
    reader = TarReader(io.BytesIO(data))
    for entry in reader:
        target = tmp_path / f"{entry.name}.out"
        with target.open("wb") as out:
            reader.copy_to(out.fileno())
        assert target.read_bytes() == (tmp_path / entry.name).read_bytes()
        assert entry.size_bytes == target.stat().st_size


def test_global_headers_and_unread_data_are_skipped():
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", pax_headers={"comment": "c"}) as archive:
        for name in "ab":
            archive.addfile(bare(name, size=70_000), io.BytesIO(bytes(70_000)))
    assert [entry.name for entry in entries(out.getvalue())] == ["a", "b"]


def test_an_empty_source_has_no_entries():
    assert entries(b"") == []
    assert entries(bytes(1024)) == []


@pytest.mark.parametrize("cut", [1, 511, 512 + 1, 512 + 600, 2048])
def test_truncation_is_an_unexpected_eof(cut):
    reader = TarReader(io.BytesIO(TWO_FILES[:cut]))
    with pytest.raises(UnexpectedEof, match="unexpected EOF"):
        for _ in reader:
            while reader.read():
                pass


@pytest.mark.parametrize("cut", [2048 + 1, 2048 + 100, 2048 + 512])
def test_an_archive_may_end_after_the_data_of_an_entry(cut):
    assert [entry.name for entry in entries(TWO_FILES[:cut])] == ["a", "b"]


def lying(runs):
    records = {"GNU.sparse.map": runs, "GNU.sparse.size": "100"}
    return packed(file("a", b"x" * 12, pax_headers=records))


NOT_OCTAL = (b"0_000644", b"+000644 ", b"-000644 ", b"0 000644")
CORRUPT = {
    "garbage": b"garbage " * 200,
    "a changed byte": b"b" + TWO_FILES[1:],
    "a name that fills the memory": patch_header(156, b"L", size=1 << 30),
    "a negative size in base 256": patch_header(124, b"\xff" * 12),
    **{f"sparse map {runs}": lying(runs) for runs in ("5,10,0,2", "0,600", "0,-1")},
    **{f"mode {field}": patch_header(100, field) + bytes(1024) for field in NOT_OCTAL},
}


@pytest.mark.parametrize("fault", CORRUPT)
def test_corrupt_headers_are_refused(fault):
    with pytest.raises(CorruptTar, match="invalid tar header" if fault == "garbage" else None):
        entries(CORRUPT[fault])


@pytest.mark.parametrize(
    "body",
    [b"99 path=a\n", b"x path=a\n", b"7 path\n", b"9 path=ab", b"11 path=a\0b\n", b"-1 a=b\n"],
)
def test_broken_pax_records_are_refused(body):
    with pytest.raises(CorruptTar):
        parse_pax_records(body)


def test_written_archives_are_readable_by_tarfile():
    out = io.BytesIO()
    writer = TarWriter(out)
    long = "d" * 90 + "/" + "f" * 90
    writer.add_bytes(TarEntry(name="a", size_bytes=3, mtime_ns=5 * 10**9, mode=0o4755), b"abc")
    writer.add(TarEntry(name="dir", kind=TarKind.DIRECTORY, mode=0o755, uid=2**31))
    writer.add(TarEntry(name=long, kind=TarKind.SYMLINK, link="t" * 150))
    writer.add(TarEntry(name="ü" * 60, size_bytes=600), io.BytesIO(b"z" * 600))
    writer.add(TarEntry(name="cap", xattrs={"security.capability": b"\x01\0\xff"}, mtime_ns=1500))
    writer.add(TarEntry(name="tty", kind=TarKind.CHARACTER, device=(5, 1)))
    writer.finish()
    with tarfile.open(fileobj=io.BytesIO(out.getvalue()), errors="surrogateescape") as archive:
        members = archive.getmembers()
        assert archive.extractfile(members[3]).read() == b"z" * 600
    assert [member.name for member in members] == ["a", "dir", long, "ü" * 60, "cap", "tty"]
    assert (members[0].mode, members[0].mtime) == (0o4755, 5)
    assert members[1].isdir()
    assert members[1].uid == 2**31
    assert members[2].linkname == "t" * 150
    assert (members[5].devmajor, members[5].devminor) == (5, 1)
    again = entries(out.getvalue())
    assert again[4].xattrs == {"security.capability": b"\x01\0\xff"}
    assert again[4].mtime_ns == 1500


def test_pax_record_lengths_count_themselves():
    xattrs = {f"user.{length}": b"v" * length for length in range(70, 110)}
    (entry,) = entries(encode_header(TarEntry(name="a", xattrs=xattrs)) + bytes(1024))
    assert entry.xattrs == xattrs


def test_a_file_that_shrinks_while_being_written_is_padded():
    out = io.BytesIO()
    writer = TarWriter(out)
    writer.add(TarEntry(name="a", size_bytes=1000), io.BytesIO(b"x" * 10))
    writer.finish()
    reader = TarReader(io.BytesIO(out.getvalue()))
    assert [reader.read_all(2000) for _ in reader] == [b"x" * 10 + bytes(990)]


def test_headers_are_plain_ustar_where_that_suffices():
    block = encode_header(TarEntry(name="dir/file", size_bytes=1))
    assert len(block) == 512
    assert struct.unpack_from("6s2s", block, 257) == (b"ustar\0", b"00")


def test_a_second_extended_header_replaces_the_first():
    """Else a stream of them would fill the memory before any member comes."""
    first = packed(file("a", pax_headers={"SCHILY.xattr.user.a": "1"}))[:1024]  # without its member
    (entry,) = entries(first + packed(file("plain", pax_headers={"path": "named"})))
    assert (entry.name, entry.xattrs) == ("named", {})


@pytest.mark.parametrize(
    "data", [b"1" * (8 << 20), b"65536\n" + b"7\n" * (4 << 20), b"9" * 600], ids=len
)
def test_sparse_maps_without_an_end_are_refused_at_once(data):
    start = time.process_time()
    records = {"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.realsize": "10"}
    with pytest.raises(CorruptTar):
        entries(packed(file("s", data, pax_headers=records)))
    assert time.process_time() - start < 2


@pytest.mark.parametrize("block", [bytes(512), b"\xff" * 512, bytes(range(256)) * 2])
def test_the_header_checksum_is_exact(block):
    assert sum_bytes(block) == sum(block)

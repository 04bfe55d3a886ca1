"""Trees that go from node to node: departure.py and arrival.py, one after the other."""

import io
import os
import stat
import subprocess

import pytest

from sampan.volumes import tree_stream
from sampan.volumes.tree_stream import TreeSender, TruncatedStream, read_tree


@pytest.fixture(autouse=True)
def settled(monkeypatch):
    """Files count as settled at once."""
    monkeypatch.setattr(tree_stream, "TIMESTAMP_GRANULARITY_NS", -1)


@pytest.fixture
def home(tmp_path):
    root = tmp_path / "home"
    root.mkdir()
    return root


def send(root, target, *, known=None, before=None):
    out = io.BytesIO()
    leaving = TreeSender(root, known or {})
    leaving.write(out)
    target.mkdir()
    read_tree(io.BytesIO(out.getvalue()), target, before)
    return leaving


def facts(root):
    """What a tree is, apart from where it lies."""
    entries = {}
    inodes = {}
    for path in [root, *sorted(root.rglob("*"))]:
        seen = path.lstat()
        first = inodes.setdefault(seen.st_ino, str(path.relative_to(root)))
        content = path.read_bytes() if stat.S_ISREG(seen.st_mode) else b""
        link = str(path.readlink()) if path.is_symlink() else ""
        names = {} if path.is_symlink() else {n: os.getxattr(path, n) for n in os.listxattr(path)}
        entries[str(path.relative_to(root))] = (
            seen.st_mode, seen.st_uid, seen.st_gid, seen.st_mtime_ns, first, content, link, names,
        )  # fmt: skip
    return entries


def fill(root):
    (root / "deep/er").mkdir(parents=True)
    (root / "deep/er/one").write_text("1" * 5000)
    (root / "ümlaut mit Leerzeichen").write_text("x")
    (root / "two").write_text("2")
    os.link(root / "two", root / "deep/also two")
    (root / "link").symlink_to("../../etc/passwd")
    os.mkfifo(root / "pipe")
    os.setxattr(root / "two", "user.note", b"\0\xff")
    (root / "deep").chmod(0o2750)
    (root / "two").chmod(0o640)
    os.utime(root / "deep/er/one", ns=(1, 1_234_567_890_123_456_789))
    root.chmod(0o1777)
    if os.geteuid() == 0:
        os.chown(root / "deep/er/one", 1234, 4321)


def test_a_tree_is_transferred_unchanged(home, tmp_path):
    fill(home)
    send(home, tmp_path / "there")
    assert facts(tmp_path / "there") == facts(home)


def test_sparse_files_remain_sparse(home, tmp_path):
    with (home / "disk.img").open("wb") as out:
        out.seek(50 << 20)
        out.write(b"end")
        out.truncate(200 << 20)
    sent = send(home, tmp_path / "there")
    arrived = tmp_path / "there/disk.img"
    assert arrived.stat().st_size == 200 << 20
    assert arrived.stat().st_blocks * 512 < 1 << 20
    assert sent.sent_bytes < 1 << 20
    with arrived.open("rb") as file:
        file.seek(50 << 20)
        assert file.read(4) == b"end\0"


def test_the_second_transfer_sends_only_changes(home, tmp_path):
    fill(home)
    (home / "large").write_bytes(bytes(1 << 20))
    first = send(home, tmp_path / "1")
    (home / "deep/er/one").write_text("new")
    (home / "deep/also two").unlink()
    (home / "deep").rename(home / "renamed")
    second = send(home, tmp_path / "2", known=first.signatures, before=tmp_path / "1")
    assert facts(tmp_path / "2") == facts(home)
    assert second.sent_bytes < 10_000
    assert (tmp_path / "1/deep/er/one").read_text() == "1" * 5000  # the earlier copy stays whole


def test_a_new_hard_link_to_an_old_file_arrives_as_a_hard_link(home, tmp_path):
    (home / "z").mkdir()
    (home / "z/file").write_text("x")
    os.link(home / "z/file", home / "m")
    first = send(home, tmp_path / "1")
    (home / "z").rename(home / "a")  # the file itself hasn't changed
    send(home, tmp_path / "2", known=first.signatures, before=tmp_path / "1")
    assert (tmp_path / "2/a/file").stat().st_ino == (tmp_path / "2/m").stat().st_ino


def test_a_file_that_changed_just_now_is_sent_again(home, tmp_path, monkeypatch):
    monkeypatch.setattr(tree_stream, "TIMESTAMP_GRANULARITY_NS", 3600 * 10**9)
    (home / "busy").write_text("x")
    first = send(home, tmp_path / "1")
    assert first.signatures == {}


def test_a_truncated_stream_is_refused(home, tmp_path):
    fill(home)
    out = io.BytesIO()
    TreeSender(home, {}).write(out)
    (tmp_path / "there").mkdir()
    with pytest.raises(TruncatedStream):
        read_tree(io.BytesIO(out.getvalue()[: -5 * 512] + bytes(1024)), tmp_path / "there", None)


def test_gnu_tar_reads_what_is_sent(home, tmp_path):
    with (home / "sparse").open("wb") as out:
        out.truncate(1 << 20)
        out.seek(1 << 19)
        out.write(b"middle")
    out = io.BytesIO()
    TreeSender(home, {}).write(out)
    subprocess.run(["tar", "-x", "-C", tmp_path], input=out.getvalue(), check=True)
    assert (tmp_path / "sparse").read_bytes() == (home / "sparse").read_bytes()

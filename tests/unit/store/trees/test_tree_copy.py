"""One tree made equal to another: what is copied, what is left, what is never shared."""

import os
import stat
import time

import pytest

from sampan.linux.idmap import IdMap, IdRange
from sampan.store.trees.tree_copy import TreeCopy, translate_owners


@pytest.fixture
def source(tmp_path_factory):
    return tmp_path_factory.mktemp("source")


@pytest.fixture
def target(tmp_path_factory):
    return tmp_path_factory.mktemp("target")


def mirror(source, target, *owners):
    seen = []
    TreeCopy(source, target, seen.append, *owners).run()
    return sum(seen)


def names_in(folder):
    return sorted(path.name for path in folder.iterdir())


def test_a_tree_is_copied_with_its_attributes(source, target):
    (source / "sub").mkdir(mode=0o750)
    (source / "sub/file").write_text("text")
    (source / "sub/file").chmod(0o640)
    (source / "sub/link").symlink_to("/etc/passwd")
    os.link(source / "sub/file", source / "again")
    os.mkfifo(source / "pipe")
    os.utime(source / "sub/file", (1, 2))
    os.utime(source / "sub", (3, 4))
    assert mirror(source, target) == 4
    assert (target / "sub/file").read_text() == "text"
    assert stat.S_IMODE((target / "sub/file").stat().st_mode) == 0o640
    assert (target / "sub/file").stat().st_mtime == 2
    assert (target / "sub").stat().st_mtime == 4
    assert stat.S_IMODE((target / "sub").stat().st_mode) == 0o750
    assert str((target / "sub/link").readlink()) == "/etc/passwd"
    assert (target / "again").samefile(target / "sub/file")
    assert (target / "pipe").is_fifo()


def test_later_writes_stay_on_their_side(source, target):
    (source / "db").write_text("before")
    mirror(source, target)
    with (source / "db").open("r+") as file:
        file.write("AFTER!")
    assert (target / "db").read_text() == "before"


def test_the_next_pass_brings_changes_and_removals_only(source, target):
    for name in ("same", "changed", "removed"):
        (source / name).write_text(name)
    (source / "folder").mkdir()
    (source / "folder/deep").write_text("x")
    time.sleep(0.05)  # file times are as coarse as the kernel's tick
    mirror(source, target)
    kept = (target / "same").stat().st_ino
    times = (source / "changed").stat()
    (source / "changed").write_text("CHANGED")  # of the same size
    os.utime(source / "changed", ns=(times.st_atime_ns, times.st_mtime_ns))  # and time
    (source / "removed").unlink()
    (source / "folder/deep").unlink()
    (source / "folder").rmdir()
    (source / "folder").write_text("a file now")
    mirror(source, target)
    assert (target / "same").stat().st_ino == kept
    assert (target / "changed").read_text() == "CHANGED"
    assert names_in(target) == ["changed", "folder", "same"]
    assert (target / "folder").read_text() == "a file now"


def test_what_an_interrupted_pass_left_is_cleared(source, target):
    (source / "file").write_text("whole")
    (target / "file.sampan-part").write_text("wh")
    mirror(source, target)
    assert names_in(target) == ["file"]
    assert (target / "file").read_text() == "whole"


def test_holes_stay_holes(source, target):
    with (source / "sparse").open("wb") as file:
        file.write(b"start")
        file.seek(50 << 20)
        file.write(b"end")
    mirror(source, target)
    copied = (target / "sparse").stat()
    assert copied.st_size == (50 << 20) + 3
    assert copied.st_blocks * 512 < 1 << 20
    assert (target / "sparse").read_bytes().endswith(b"end")


def test_a_link_in_the_target_is_replaced_and_not_followed(source, target, tmp_path):
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/kept").write_text("kept")
    (source / "name").mkdir()
    (source / "name/new").write_text("new")
    (target / "name").symlink_to(tmp_path / "outside")
    mirror(source, target)
    assert not (target / "name").is_symlink()
    assert names_in(tmp_path / "outside") == ["kept"]


def test_owners_change_between_an_engine_that_shifts_them_and_another(source, target, tmp_path):
    ranges = (IdRange(0, 100000, 65536),)
    (source / "file").write_text("x")
    (source / "link").symlink_to("file")
    os.chown(source / "file", 100033, 100034)
    os.chown(source / "link", 100005, 100005, follow_symlinks=False)
    ids = IdMap(ranges, ranges)
    mirror(source, target, translate_owners(ids, None))
    mirror(target, tmp_path, translate_owners(None, ids))
    found = [(one.lstat().st_uid, one.lstat().st_gid) for one in sorted(target.iterdir())]
    assert found == [(33, 34), (5, 5)]
    assert (tmp_path / "file").stat().st_uid == 100033
    assert translate_owners(ids, ids) is translate_owners(None, None)


def test_a_write_that_a_full_disk_cut_short_is_completed(source, target, monkeypatch):
    (source / "file").write_text("0123456789")
    whole = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda file, data, at: whole(file, data[:3], at))
    mirror(source, target)
    assert (target / "file").read_text() == "0123456789"

"""One tree made equal to another: what is copied, what is left, what is never shared."""

import errno
import os
import stat
import subprocess
import sys
import time

import pytest

from sampan.linux.idmap import IdMap, IdRange
from sampan.store.removal import remove_tree
from sampan.store.trees import tree_copy
from sampan.store.trees.tree_copy import TreeCopy, make_owner_translation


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


def test_later_writes_do_not_affect_the_other_tree(source, target):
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


def test_leftovers_of_an_interrupted_pass_are_cleared(source, target):
    (source / "file").write_text("whole")
    (target / "file.sampan-part").write_text("wh")
    mirror(source, target)
    assert names_in(target) == ["file"]
    assert (target / "file").read_text() == "whole"


def test_sparse_files_remain_sparse(source, target):
    with (source / "sparse").open("wb") as file:
        file.write(b"start")
        file.seek(50 << 20)
        file.write(b"end")
    mirror(source, target)
    copied = (target / "sparse").stat()
    assert copied.st_size == (50 << 20) + 3
    assert copied.st_blocks * 512 < 1 << 20
    assert (target / "sparse").read_bytes().endswith(b"end")


def test_a_symlink_in_the_target_is_replaced_and_not_followed(source, target, tmp_path):
    (tmp_path / "outside").mkdir()
    (tmp_path / "outside/kept").write_text("kept")
    (source / "name").mkdir()
    (source / "name/new").write_text("new")
    (target / "name").symlink_to(tmp_path / "outside")
    mirror(source, target)
    assert not (target / "name").is_symlink()
    assert names_in(tmp_path / "outside") == ["kept"]


def test_owners_are_translated_between_remapped_and_unmapped_engines(source, target, tmp_path):
    ranges = (IdRange(0, 100000, 65536),)
    (source / "file").write_text("x")
    (source / "link").symlink_to("file")
    os.chown(source / "file", 100033, 100034)
    os.chown(source / "link", 100005, 100005, follow_symlinks=False)
    ids = IdMap(ranges, ranges)
    mirror(source, target, make_owner_translation(ids, None))
    mirror(target, tmp_path, make_owner_translation(None, ids))
    owners = [(path.lstat().st_uid, path.lstat().st_gid) for path in sorted(target.iterdir())]
    assert owners == [(33, 34), (5, 5)]
    assert (tmp_path / "file").stat().st_uid == 100033
    assert make_owner_translation(ids, ids) is make_owner_translation(None, None)


def test_a_write_that_a_full_disk_cut_short_is_completed(source, target, monkeypatch):
    (source / "file").write_text("0123456789")
    whole = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda file, data, at: whole(file, data[:3], at))
    mirror(source, target)
    assert (target / "file").read_text() == "0123456789"


LEASE = """
import fcntl, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
file = open("leased", "r+")
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
signal.sigwait([signal.SIGIO])
"""


def test_a_leased_file_is_copied_when_the_lease_is_released(source, target):
    (source / "leased").write_text("text")
    with subprocess.Popen([sys.executable, "-c", LEASE], cwd=source, stdout=-1) as holder:
        holder.stdout.readline()
        mirror(source, target)
    assert (target / "leased").read_text() == "text"


def test_a_tree_beyond_the_longest_path_is_copied_whole(source, target):
    nest = f"for n in $(seq 40); do mkdir {'d' * 255}; cd -P d*; ln $first file; done"
    (source / "first").write_text("text")
    subprocess.run(["bash", "-ec", f"first={source}/first; {nest}"], cwd=source, check=True)
    mirror(source, target)
    links = (target / "first").stat().st_nlink
    for tree in (source, target):  # pytest's own removal fails at such paths
        remove_tree(tree)
    assert links == 41


def test_the_longest_names_and_those_like_a_temporary_one_are_copied(source, target):
    names = ["p" * 200 + ".sampan-part", "p" * 200 + "x", "я" * 125 + ".pdf"]
    for name in names:
        (source / name).write_text(name[-1])
    mirror(source, target)
    assert names_in(target) == names


@pytest.mark.parametrize("step", ["open", "lseek", "open_beneath"])
def test_a_disk_error_aborts_the_copy(source, target, monkeypatch, step):
    (source / "folder").mkdir()
    (source / "folder/file").write_text("text")
    module = tree_copy if step == "open_beneath" else os
    real = getattr(module, step)

    def fail(*arguments, **options):
        if step == "lseek" or {"file", "/folder"} & set(arguments):
            raise OSError(errno.EIO, "Input/output error")
        return real(*arguments, **options)

    monkeypatch.setattr(tree_copy, "_FICLONE", 0)
    with monkeypatch.context() as patch:
        patch.setattr(module, step, fail)
        with pytest.raises(OSError, match="Input/output"):
            mirror(source, target)


def test_a_hard_link_is_copied_although_its_first_name_is_removed_meanwhile(
    source, target, monkeypatch
):
    (source / "first").write_text("text")
    os.link(source / "first", source / "second")
    os.link(source / "first", source / "third")
    real = os.open

    def remove_first(name, *arguments, **options):
        if name == "first":
            (source / name).unlink()
        return real(name, *arguments, **options)

    monkeypatch.setattr(os, "open", remove_first)
    mirror(source, target)
    assert [(target / name).read_text() for name in names_in(target)] == ["text", "text"]

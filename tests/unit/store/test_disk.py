"""Disk space is what `du` says."""

import os
import subprocess
from itertools import islice

import pytest

from sampan.store.disk import measure_allocated, walk_tree


def du(path):
    return int(subprocess.check_output(["du", "-s", "-B1", path]).split()[0])


def test_agrees_with_du_on_a_tree_of_all_kinds(tmp_path):
    (tmp_path / "deep" / "er").mkdir(parents=True)
    (tmp_path / "deep" / "file").write_bytes(os.urandom(100_000))
    (tmp_path / "deep" / "er" / "link").hardlink_to(tmp_path / "deep" / "file")
    (tmp_path / "symlink").symlink_to("deep")
    for number in range(50):
        (tmp_path / f"small{number}").write_text("x")
    with (tmp_path / "sparse").open("wb") as sparse:
        sparse.truncate(1 << 30)
    os.mkfifo(tmp_path / "fifo")
    subprocess.run(["sync", tmp_path / "deep/file", *tmp_path.glob("small*")], check=True)
    assert measure_allocated(tmp_path) == du(tmp_path)
    assert measure_allocated(tmp_path / "small0") == du(tmp_path / "small0")


def test_empty_and_missing_directories_have_no_content_size(tmp_path):
    assert measure_allocated(tmp_path, below_only=True) == measure_allocated(tmp_path / "no") == 0


def test_only_the_walk_of_a_changing_tree_skips_deleted_entries(tmp_path):
    (tmp_path / "link").symlink_to("/etc")
    lenient = walk_tree(tmp_path, is_changing=True)
    strict = walk_tree(tmp_path)
    (tmp_path / "gone").mkdir()
    names = [[name for name, _ in islice(walk, 3)] for walk in (lenient, strict)]
    assert [sorted(names) for names in names] == [["", "/gone", "/link"]] * 2
    (tmp_path / "gone").rmdir()
    assert list(lenient) == []
    with pytest.raises(FileNotFoundError):
        list(strict)

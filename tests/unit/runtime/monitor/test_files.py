"""What a monitor reads and writes whole."""

import os

import pytest

from sampan.runtime.monitor import files


def test_a_file_is_read_and_replaced_whole(tmp_path):
    path = str(tmp_path / "note")
    long = os.urandom(3 * files.CHUNK_BYTES + 1)
    for content in (long, b"short", b""):
        files.write(path, content)
        assert files.read(path) == content


def test_kernel_pseudo_files_are_read_despite_a_size_of_zero():
    assert files.read("/proc/self/stat").startswith(b"%d " % os.getpid())


def test_a_missing_file_is_reported(tmp_path):
    with pytest.raises(FileNotFoundError):
        files.read(str(tmp_path / "none"))

import errno
import gzip
import hashlib
import io
import os
from contextlib import nullcontext
from pathlib import Path

import pytest

from sampan.errors import DataLoss, InvalidArgument
from sampan.store.trees.apply import extract, extract_archive
from support.tarballs import make_tar


def test_the_diff_id_is_of_the_plain_bytes_to_the_end_of_the_stream(tmp_path):
    plain = make_tar({"a": b"x" * 1000}) + b"tail behind the archive"
    expected = "sha256:" + hashlib.sha256(plain).hexdigest()
    for number, data in enumerate((plain, gzip.compress(plain))):
        root = tmp_path / str(number)
        root.mkdir()
        extracted = extract(io.BytesIO(data), root)
        assert (extracted.diff_id, extracted.size_bytes, extracted.inodes) == (expected, 1000, 1)


@pytest.mark.parametrize("cut", [100, 3000])
def test_truncated_layers_are_refused(tmp_path, cut):
    plain = make_tar({"a": bytes(5000)})
    with pytest.raises(InvalidArgument, match="unexpected EOF"):
        extract(io.BytesIO(plain[:cut]), tmp_path)
    packed = gzip.compress(plain)
    with pytest.raises(DataLoss, match="unexpected EOF"):
        extract(io.BytesIO(packed[:-9]), tmp_path)


def test_garbage_is_refused(tmp_path):
    with pytest.raises(InvalidArgument):
        extract(io.BytesIO(b"garbage" * 100), tmp_path)


def test_an_empty_layer_is_valid(tmp_path):
    extracted = extract(io.BytesIO(bytes(1024)), tmp_path)
    assert extracted.inodes == 0


def test_large_files_are_replaced_and_released_before_the_end(tmp_path):
    for name in "ab":
        (tmp_path / name).touch()
        os.truncate(tmp_path / name, 9 << 20)
    os.link(tmp_path / "a", tmp_path / "twin")
    before = len(list(Path("/proc/self/fd").iterdir()))
    extract_archive(io.BytesIO(make_tar({"a": b"1", "b": b"2"})), tmp_path)
    assert len(list(Path("/proc/self/fd").iterdir())) <= before
    sizes = {path.name: path.stat().st_size for path in tmp_path.iterdir()}
    assert sizes == {"a": 1, "b": 1, "twin": 9 << 20}


@pytest.mark.parametrize(("size_mib", "write_back"), [(17, False), (15, True), (17, True)])
def test_a_large_archive_is_synced_early_and_learns_of_a_failed_write(
    tmp_path, monkeypatch, size_mib, write_back
):
    def fail(_descriptor):
        raise OSError(errno.EIO, "lost")

    monkeypatch.setattr("sampan.linux.sync.syncfs", fail)
    data = os.urandom(1 << 20) * size_mib
    is_synced = write_back and size_mib > 16
    with pytest.raises(OSError, match="lost") if is_synced else nullcontext():
        extract_archive(io.BytesIO(make_tar({"a": data})), tmp_path, write_back=write_back)
    assert (tmp_path / "a").read_bytes() == data

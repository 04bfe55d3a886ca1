import errno
import gzip
import json
import os
import time
from pathlib import Path

import pytest

from sampan.runtime.monitor import rotation
from sampan.runtime.monitor.lines import LINE_BYTES
from sampan.runtime.monitor.logfile import LogFile


def rows(path):
    data = gzip.decompress(path.read_bytes()) if path.suffix == ".gz" else path.read_bytes()
    return [json.loads(row) for row in data.splitlines()]


def read_numbers(path):
    """Return the numbers in all files of a log, the oldest first."""
    files = sorted(path.parent.iterdir(), key=lambda file: int(f"{file.name}.0".split(".")[2]))
    return [int(row["log"]) for file in reversed(files) for row in rows(file)]


def texts(path):
    return "".join(row["log"] for row in rows(path))


def names(path):
    return sorted(entry.name for entry in path.parent.iterdir())


def write_log(path, *pieces, **options):
    """Write a log from its opening to its closing."""
    log = LogFile(str(path), **options)
    for piece in pieces:
        log.write("stdout", piece)
    log.close()


def numbers(count):
    return [b"%d\n" % number for number in range(count)]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "x.log"


@pytest.mark.parametrize(
    "text",
    [
        b"plain\nlines\n",
        b'quote " and back\\slash \\n\n',
        "umlaut ä and \U0001f600\n".encode(),
        b"control \x01 \x7f \t\r\n",
        b"</html> & \xe2\x80\xa8\n",
        b"\n\n\n",
    ],
)
def test_text_round_trips_unchanged(path, text):
    write_log(path, text)
    assert texts(path).encode() == text
    assert len(rows(path)) == text.count(b"\n")


def test_invalid_utf8_is_replaced(path):
    write_log(path, b"a\xffb\n")
    assert texts(path) == "a\ufffdb\n"


def test_a_record_has_the_docker_fields_in_the_docker_order(path):
    log = LogFile(str(path), attrs='{"tag":"t"}')
    log.write("stderr", b"x\n")
    row = path.read_text()
    assert row.startswith('{"log":"x\\n","stream":"stderr","attrs":{"tag":"t"},"time":"')
    assert row.endswith('Z"}\n')


def test_partial_lines_are_buffered_per_stream(path):
    log = LogFile(str(path))
    log.write("stdout", b"half")
    log.write("stderr", b"whole\n")
    log.write("stdout", b" done\nlast")
    assert [row["log"] for row in rows(path)] == ["whole\n", "half done\n"]
    log.close()
    assert [row["log"] for row in rows(path)][-1] == "last"


@pytest.mark.parametrize("size", [LINE_BYTES - 1, LINE_BYTES, LINE_BYTES + 1, 5 * LINE_BYTES + 7])
@pytest.mark.parametrize("step", [1000, 65536])
def test_long_lines_are_split_and_only_the_last_chunk_has_a_newline(path, size, step):
    text = b"x" * size + b"\nnext\n"
    write_log(path, *(text[start : start + step] for start in range(0, len(text), step)))
    pieces = [row["log"] for row in rows(path)]
    assert "".join(pieces).encode() == text
    assert max(len(piece.rstrip("\n")) for piece in pieces) <= LINE_BYTES
    assert sum(piece.endswith("\n") for piece in pieces) == 2


def test_splitting_does_not_break_multibyte_characters(path):
    text = "a" + "ä" * LINE_BYTES + "\n"
    write_log(path, text.encode())
    assert texts(path) == text


@pytest.mark.parametrize("files", [["x.log"], ["x.log", "x.log.1", "x.log.2"]])
def test_rotation_keeps_max_file_files_and_drops_only_the_oldest(path, files):
    write_log(path, *numbers(200), max_size_bytes=2000, max_files=len(files))
    assert names(path) == files
    retained = read_numbers(path)
    assert retained == list(range(retained[0], 200))
    assert all(file.stat().st_size < 2200 for file in path.parent.iterdir())


def test_a_single_read_may_fill_several_files(path):
    write_log(path, b"".join(numbers(200)), max_size_bytes=1000, max_files=50)
    assert read_numbers(path) == list(range(200))


def test_rotated_files_are_compressed(path):
    log = LogFile(str(path), max_size_bytes=1000, max_files=3, compress=True)
    for line in numbers(100):
        log.write("stdout", line)
        log._rotator.settle()
    log.close()
    assert names(path) == ["x.log", "x.log.1.gz", "x.log.2.gz"]
    retained = read_numbers(path)
    assert retained == list(range(retained[0], 100))


def test_rotating_faster_than_compressing_loses_nothing_and_catches_up(path, monkeypatch):
    monkeypatch.setattr(rotation, "CLOSE_S", 20)  # a busy machine compresses slowly
    monkeypatch.setattr(rotation, "_NICE", 0)  # and would starve a modest child
    write_log(path, *numbers(200), max_size_bytes=1000, max_files=30, compress=True)
    assert all(name.endswith(".gz") for name in names(path)[1:])
    assert read_numbers(path) == list(range(200))


def test_a_slow_compressor_is_abandoned_on_close(path, monkeypatch):
    def sleepy(_source, _target):
        time.sleep(20)
        os._exit(0)

    monkeypatch.setattr(rotation, "compress_in_child", sleepy)
    monkeypatch.setattr(rotation, "CLOSE_S", 0.05)
    write_log(path, *numbers(20), max_size_bytes=500, max_files=3, compress=True)
    assert names(path) == ["x.log", "x.log.1", "x.log.2"]


def test_a_partial_record_from_a_power_cut_corrupts_no_other_record(path):
    path.write_bytes(b'{"log":"one\\n","stream":"std')
    write_log(path, b"two\n")
    assert json.loads(path.read_bytes().splitlines()[1])["log"] == "two\n"


def test_a_full_disk_loses_lines_but_leaves_no_partial_record(path, monkeypatch):
    log = LogFile(str(path))
    log.write("stdout", b"one\n")
    write = os.write

    def half(fd, data):
        if len(data) < 20:
            raise OSError(errno.ENOSPC, "full")
        return write(fd, bytes(data)[: len(data) - 10])

    monkeypatch.setattr(os, "write", half)
    log.write("stdout", b"two\nthree\n")
    monkeypatch.setattr(os, "write", write)
    log.write("stdout", b"four\n")
    assert [row["log"] for row in rows(path)] == ["one\n", "two\n", "four\n"]


def test_an_existing_log_is_continued(path):
    for text in (b"one\n", b"two\n"):
        write_log(path, text)
    assert texts(path) == "one\ntwo\n"


def test_an_unwritable_log_is_not_fatal(tmp_path):
    write_log(tmp_path / "no/such/folder", b"x\n")


def test_a_torn_line_on_a_full_disk_leaks_no_descriptor(path, monkeypatch):
    descriptors = set()

    def refuse(descriptor, _data):
        descriptors.add(Path(f"/proc/self/fd/{descriptor}"))
        raise OSError(errno.ENOSPC, "No space left on device")

    path.write_bytes(b'{"log":"torn')
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", refuse)
        write_log(path, b"one\n", b"two\n")
    assert descriptors
    assert path.resolve() not in {descriptor.resolve() for descriptor in descriptors}

import asyncio
import gzip
import os
from functools import partial

import pytest

from sampan.lib.go.gotime import format_ns
from sampan.logs import reader
from sampan.logs.follower_links import FollowerLinks
from sampan.logs.reader import follow_log
from sampan.runtime.monitor import rotation
from sampan.runtime.monitor.logfile import LogFile

BASE_NS = 10**18
MANY_FILES = {"max_size_bytes": 3000, "max_files": 100}
ROTATIONS = [{}, MANY_FILES, {**MANY_FILES, "compress": True}]


@pytest.fixture
def path(tmp_path):
    return tmp_path / "x.log"


def numbers(records):
    return [int(record.line) for record in records]


def read(path, **options):
    return [record for batch in reader.read_log(path, **options) for record in batch]


def write(path, count, *, start=0, **options):
    log = LogFile(str(path), **options)
    for number in range(start, start + count):
        log.write("stderr" if number % 2 else "stdout", b"%d\n" % number)
    log._rotator.settle()
    log.close()


def write_timed(path, count, step_ns):
    with path.open("w") as out:
        for number in range(count):
            stream = ("stdout", "stderr")[number % 2]
            time = format_ns(BASE_NS + number * step_ns)
            out.write(f'{{"log":"{number:>250}\\n","stream":"{stream}","time":"{time}"}}\n')


@pytest.mark.parametrize("options", ROTATIONS)
def test_tail_and_since_begin_in_the_right_file(path, options):
    write(path, 300, **options)
    assert any(path.parent.glob("*.gz")) == ("compress" in options)
    for tail in (None, 0, 1, 7, 150, 290, 5000):
        first = 0 if tail is None else max(0, 300 - tail)
        assert numbers(read(path, tail=tail)) == list(range(first, 300))
    times = [record.time_ns for record in read(path)]
    for first in (0, 1, 150, 299, 300):
        since = times[first] if first < 300 else times[-1] + 1
        assert numbers(read(path, since_ns=since)) == list(range(first, 300))


@pytest.mark.parametrize("tail", [None, 2, 70])
@pytest.mark.parametrize("options", ROTATIONS)
def test_lines_that_are_written_during_a_read_are_not_part_of_it(path, options, tail):
    write(path, 100, **options)
    batches = reader.read_log(path, tail=tail)
    batch = next(batches)
    write(path, 5, start=100, **options)
    batch += [record for batch in batches for record in batch]
    assert numbers(batch) == list(range(100 - (tail or 100), 100))


def test_records_are_filtered_by_stream_and_time(path):
    write_timed(path, 10, 1)
    assert numbers(read(path, stderr=False)) == [0, 2, 4, 6, 8]
    assert numbers(read(path, stdout=False, tail=3)) == [7, 9]
    assert numbers(read(path, since_ns=BASE_NS + 7)) == [7, 8, 9]
    assert numbers(read(path, since_ns=BASE_NS + 3, until_ns=BASE_NS + 5)) == [3, 4, 5]


def test_torn_and_foreign_lines_are_skipped(path):
    write(path, 2)
    with path.open("ab") as out:
        out.write(b'not json\n{"log":"2\\n","stream":"stdout","time":"2026-01-01T00:00:00Z"}\n{"lo')
    assert numbers(read(path)) == [0, 1, 2]
    assert numbers(read(path, tail=1)) == [2]


@pytest.mark.parametrize(("tail", "lines"), [(0, 0), (1, 1), (2, 2), (3, 3), (4, 4), (9, 4)])
def test_tail_counts_a_line_of_several_records_once(path, tail, lines):
    texts = [b"first\n", b"\\" * 50_000 + b"\n", b"third\n", b"x" * 40_000 + b"\n"]
    log = LogFile(str(path))
    for text in texts:
        log.write("stdout", text)
    log.close()
    content = b"".join(record.line for record in read(path, tail=tail))
    assert content == b"".join(texts[4 - lines :])


def test_no_log_has_no_records(path):
    assert read(path) == []
    assert read(path, tail=3) == []


def test_attributes_are_included(path):
    log = LogFile(str(path), attrs='{"tag":"t"}')
    log.write("stdout", b"1\n")
    assert [record.attrs for record in read(path)] == [{"tag": "t"}]


def gather(path, writer=lambda: asyncio.sleep(0), **options):
    """Follow `path` while the coroutine function `writer` runs; all records until it's done."""

    async def main():
        stop = asyncio.get_running_loop().create_future()

        async def work():
            await writer()
            stop.set_result(None)

        task = asyncio.create_task(work())
        batches = [batch async for batch in follow_log(path, stop=stop, **options)]
        await task
        return [record for batch in batches for record in batch]

    return asyncio.run(main())


@pytest.mark.parametrize("rotation", ROTATIONS)
@pytest.mark.parametrize(("tail", "first"), [(None, 0), (0, 40), (4, 36)])
def test_follow_continues_without_loss_or_duplicates(path, rotation, tail, first):
    write(path, 40, **rotation)

    async def writer():
        log = LogFile(str(path), **rotation)
        for number in range(40, 400):
            log.write("stdout", b"%d\n" % number)
            if number % 17 == 0:
                await asyncio.sleep(0.002)
        log._rotator.settle()
        log.close()

    assert numbers(gather(path, writer, tail=tail)) == list(range(first, 400))


def test_follow_begins_before_there_is_a_log(path):
    async def writer():
        await asyncio.sleep(0.02)
        write(path, 3)

    assert numbers(gather(path, writer)) == [0, 1, 2]


def test_follow_ends_at_once_when_stopped(path):
    write(path, 5)
    assert numbers(gather(path, stdout=False)) == [1, 3]


def test_a_file_emptied_in_place_is_read_from_its_start(path):
    write(path, 20)

    async def writer():
        await asyncio.sleep(0.05)
        path.write_bytes(b"")
        write(path, 2, start=20)

    assert numbers(gather(path, writer, tail=0)) == [20, 21]


@pytest.mark.parametrize("max_files", [1, 3])
@pytest.mark.parametrize("compress", [False, True])
def test_a_follower_slower_than_the_rotation_misses_nothing(path, max_files, compress):
    rotation = {"max_size_bytes": 1000, "max_files": max_files, "compress": compress}
    write(path, 3, **rotation)

    async def writer():
        log = LogFile(str(path), **rotation)
        for number in range(3, 2000):
            log.write("stdout", b"%d\n" % number)
            if number % 400 == 0:  # some thirty files later
                await asyncio.sleep(0.001)
        log.close()

    assert numbers(gather(path, writer)) == list(range(2000))
    assert not list(path.parent.glob("*.follower-*"))


@pytest.mark.parametrize("sweep", [gather, partial(write, count=100, **MANY_FILES)])
def test_files_of_a_killed_follower_are_removed_by_the_next_follower_or_rotation(path, sweep):
    write(path, 3)
    folder = path.with_name(f"{path.name}.follower-dead")
    folder.mkdir()
    (folder / "1").write_bytes(b"old")
    sweep(path)
    assert not folder.exists()


def test_a_follower_that_reads_nothing_keeps_a_bounded_number_of_files(path, monkeypatch):
    monkeypatch.setattr(rotation, "LAG_FILES", 4)
    handover = FollowerLinks(path)
    write(path, 300, max_size_bytes=1000, max_files=2)
    (folder,) = path.parent.glob("*.follower-*")
    assert len(list(folder.iterdir())) == 4
    handover.close()


@pytest.fixture
def bytes_read(monkeypatch):
    sizes = []
    pread = os.pread

    def counting(fd, size, offset):
        data = pread(fd, size, offset)
        sizes.append(len(data))
        return data

    monkeypatch.setattr(os, "pread", counting)
    return sizes


def test_tail_leaves_rotated_files_alone(path, bytes_read):
    write(path, 20_000, max_size_bytes=300_000, max_files=20)
    bytes_read.clear()
    assert numbers(read(path, tail=3)) == [19_997, 19_998, 19_999]
    assert sum(bytes_read) < 500_000


def test_tail_and_since_do_not_read_the_whole_file(path, bytes_read):
    write_timed(path, 25_000, 1000)
    assert numbers(read(path, tail=10)) == list(range(24_990, 25_000))
    assert sum(bytes_read) < 200_000
    bytes_read.clear()
    assert numbers(read(path, since_ns=BASE_NS + 24_990_000)) == list(range(24_990, 25_000))
    assert sum(bytes_read) < 1_500_000
    assert len(read(path, since_ns=BASE_NS + 10_000_500, until_ns=BASE_NS + 10_100_000)) == 100


@pytest.mark.parametrize(("older", "expected"), [(50, 80), (30, 30)])
def test_files_of_equal_lines_differ_unless_one_is_the_other_compressed(path, older, expected):
    record = b'{"log":"again\\n","stream":"stdout","time":"2026-01-01T00:00:00.000000001Z"}\n'
    path.write_bytes(record * 30)
    path.with_name("x.log.1.gz").write_bytes(gzip.compress(record * older))
    assert len(read(path)) == expected

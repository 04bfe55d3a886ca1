"""What strangers made is read in a process that may fail, grow or go on for ever."""

import asyncio
import os
from contextlib import suppress

import pytest

from sampan.lib.concurrency.reader_process import ReaderFailed, run_reader
from sampan.lib.concurrency.workers import Workers

MODULE = """\
import os, signal, sys
from pathlib import Path
from sampan.lib.concurrency import reader_process

def work():
    {work}

reader_process.MAX_CPU_TIME_S = 1
reader_process.serve_reader(work)
"""


@pytest.fixture
def read(tmp_path, monkeypatch):
    """Reads `work`, the body of a function, in a process."""
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))

    async def run(work, feed=None):
        (tmp_path / "strange.py").write_text(MODULE.format(work=work))
        return await run_reader("strange", str(tmp_path), workers=Workers(1), write_input=feed)

    return run


async def test_the_result_is_returned_as_json(read):
    answer = read("return len(sys.stdin.buffer.read())", lambda file: file.write(b"x" * 300_000))
    assert await answer == b"300000"


async def test_a_reader_may_stop_early(read):
    assert await read("return 1", lambda file: file.write(b"x" * 300_000)) == b"1"


@pytest.mark.parametrize(
    ("work", "reason"),
    [
        ("{}['x']", "KeyError: 'x'"),
        ("return len(bytes(2 << 30))", "more than 1024 MB of memory"),
        ("return 'x' * (65 << 20)", "more than 1024 MB of memory"),
        ("while True: pass", "more than 300 seconds"),
        ("os.kill(os.getpid(), signal.SIGKILL)", "exited with status -9"),
    ],
)
async def test_every_failure_is_reported_with_a_reason(read, work, reason):
    with pytest.raises(ReaderFailed, match=reason):
        await read(work)


async def test_a_failure_to_send_the_input_is_raised_unchanged(read):
    def fail(_):
        raise FileNotFoundError("no layer")

    with pytest.raises(FileNotFoundError, match="no layer"):
        await read("return len(sys.stdin.buffer.read())", fail)


async def test_cancelling_the_caller_terminates_the_reader(read, tmp_path):
    os.mkfifo(tmp_path / "pid")
    work = "Path(sys.argv[1], 'pid').write_text(str(os.getpid())); signal.pause()"
    task = asyncio.create_task(read(work))
    reader = int(await asyncio.to_thread((tmp_path / "pid").read_text))
    task.cancel()
    with suppress(asyncio.CancelledError):
        await task
    with pytest.raises(ProcessLookupError):
        os.kill(reader, 0)

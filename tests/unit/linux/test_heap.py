"""Memory goes back after work, and only then."""

import ctypes
import platform
import subprocess
import sys

import pytest

from sampan.lib.concurrency.workers import Workers
from sampan.linux.heap import Heap, find_trim


async def test_memory_is_released_once_after_work():
    trims = []
    spent = [1.0]
    heap = Heap(lambda: trims.append(spent[0]), Workers(1), lambda: spent[0])
    for work_s in (0, 0.1, 5):
        spent[0] += work_s
        await heap.trim_if_due()
    assert trims == [1.0, 6.1]


async def test_a_c_library_without_malloc_trim_is_tolerated():
    await Heap(None, Workers(1), lambda: 9.0).trim_if_due()


def test_the_host_c_library_accepts_the_call():
    trim = find_trim()
    assert (trim is not None) == (platform.libc_ver()[0] == "glibc")
    assert trim is None or trim() in {0, 1}


@pytest.mark.skipif(not hasattr(ctypes.CDLL(None), "malloc_stats"), reason="not glibc")
def test_threads_share_the_heap():
    program = """
import ctypes, sys, threading
from sampan.linux.heap import use_single_arena
if sys.argv[1:]:
    use_single_arena()
meeting = threading.Barrier(4)
def work():
    kept = bytearray(5000)
    meeting.wait()
threads = [threading.Thread(target=work) for _ in range(4)]
for thread in threads: thread.start()
for thread in threads: thread.join()
ctypes.CDLL(None).malloc_stats()
"""

    def count_heaps(*arguments):
        words = [sys.executable, "-c", program, *arguments]
        done = subprocess.run(words, check=True, capture_output=True, text=True)
        return done.stderr.count("Arena ")

    assert count_heaps() > 1
    assert count_heaps("share") == 1

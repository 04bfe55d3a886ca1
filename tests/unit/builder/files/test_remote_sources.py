"""Files that an instruction brings along."""

import asyncio

from sampan.builder.files.remote_sources import CopySources, FetchedSources
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime


def test_a_heredoc_gets_the_current_time():
    """Zip archives, and so Python's wheels, refuse files older than 1980."""
    before_ns = gotime.now_ns()
    fetched = FetchedSources(CopySources(sources=(), inline=(("setup.py", b"x"),)), None, Workers())
    asyncio.run(fetched.fetch())
    entry = fetched.files.find("setup.py")
    assert before_ns <= entry.mtime_ns <= gotime.now_ns()
    assert (entry.mode, entry.size_bytes) == (0o644, 1)

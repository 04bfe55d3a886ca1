"""Timings of an operation's steps, as debug lines that scripts/bench breakdown reads.

    span what=start.network begin_s=5123.004871 elapsed_ms=3.214

`begin_s` is the monotonic clock, the same in all processes of the machine. Without debug logging
nothing is written.
"""

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager

from sampan.lib.log import fields

log = logging.getLogger(__name__)


@contextmanager
def span(name: str) -> Iterator[None]:
    """Log how long the block takes, at debug level, even if it raises."""
    start_s = time.perf_counter()
    try:
        yield
    finally:
        record_span(name, start_s, time.perf_counter())


def record_span(name: str, start_s: float, end_s: float) -> None:
    """Log a span that the caller has timed, at debug level."""
    elapsed_ms = (end_s - start_s) * 1000
    if log.isEnabledFor(logging.DEBUG):
        log.debug(fields("span", what=name, begin_s=f"{start_s:.6f}", took_ms=f"{elapsed_ms:.3f}"))

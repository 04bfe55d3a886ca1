"""Progress messages in Docker's format, and the queue that streams them to a client.

Each message is a dict. `status` may have an `id`, the row of the client's display. A bar has
`progressDetail` and its rendered form in `progress`. `stream` holds plain text, and `aux`
holds machine-readable data. To limit memory use with a slow reader, only the newest bar of each row
is queued.
"""

import asyncio
import errno
import os
import sqlite3
import time
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Any

from sampan.errors import Internal
from sampan.lib.concurrency.tasks import read_while_running
from sampan.lib.units import format_human_size
from sampan.store.trees.members import NO_SPACE_HINT
from sampan.wire.progress import Progress

ProgressReporter = Callable[[Progress], None]

BAR_INTERVAL_S = 0.1  # between two bars of one row; dockerd's rate
_BAR_WIDTH = 50


def make_status(text: str, row: str | None = None) -> Progress:
    """Return a line of text, or with `row` the new state of that row."""
    if row is None:
        return {"status": text}
    return {"status": text, "progressDetail": {}, "id": row}


def make_heading(text: str, row: str) -> Progress:
    """Return a row that never changes, such as `v1: Pulling from ns/app`."""
    return {"status": text, "id": row}


def make_bar(text: str, row: str, current: int, total: int) -> Progress:
    """Build the message that draws a progress bar in the row with the id `row`.

    A `total` of 0 or less is unknown, and is omitted.
    """
    detail = {"current": current, "total": total} if total > 0 else {"current": current}
    return {
        "status": text,
        "progressDetail": detail,
        "progress": render_bar(current, total),
        "id": row,
    }


def make_stream(text: str) -> Progress:
    """Build a progress message that the client prints as plain text."""
    return {"stream": text}


def make_aux(value: Any) -> Progress:
    """Build a progress message that carries a machine-readable value."""
    return {"progressDetail": {}, "aux": value}


def render_bar(current: int, total: int) -> str:
    """Draw a bar such as `[=====>     ]  36.35kB/1.982MB`.

    Without a total, only the current size is shown. A total below `current` is omitted.
    """
    if total <= 0:
        return f"{format_human_size(current):>8}"
    filled = min(current * 100 // total // 2, _BAR_WIDTH)
    box = f"[{'=' * filled}>{' ' * (_BAR_WIDTH - filled)}]"
    numbers = f"{format_human_size(current):>8}"
    return f"{box} {numbers}" if current > total else f"{box} {numbers}/{format_human_size(total)}"


class StorageError(Internal):
    """The disk is full or failing; `what` says what couldn't be stored."""

    def __init__(self, *, what: str, error: OSError | sqlite3.Error) -> None:
        reason = str(error)
        hint = ""
        if isinstance(error, OSError) and error.errno:
            path_text = f" {error.filename}" if error.filename else ""
            reason = f"write{path_text}: {os.strerror(error.errno).lower()}"
            hint = NO_SPACE_HINT if error.errno == errno.ENOSPC else ""
        super().__init__(f"{what}: {reason}", hint=hint)


class ProgressQueue:
    """A FIFO queue of progress messages, in which a bar replaces the queued bar of its row."""

    def __init__(self) -> None:
        self._items: dict[object, Progress] = {}
        self._changed = asyncio.Event()
        self._is_closed = False
        self._count = 0

    def put(self, item: Progress) -> None:
        """Queue a message at the end; a bar first removes the queued bar of its row."""
        self._count += 1
        key: object = self._count
        if item.get("progressDetail") and "id" in item:
            key = item["id"]
            self._items.pop(key, None)
        self._items[key] = item
        self._changed.set()

    def close(self) -> None:
        """Let `items` finish once the queued messages have been yielded."""
        self._is_closed = True
        self._changed.set()

    async def items(self) -> AsyncIterator[Progress]:
        """Remove and yield messages until `close` has been called and the queue is empty."""
        while True:
            while self._items:
                yield self._items.pop(next(iter(self._items)))
            if self._is_closed:
                return
            self._changed.clear()
            await self._changed.wait()


class ProgressThrottle:
    """Rate-limits the progress bars of each row."""

    def __init__(
        self, report: ProgressReporter, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._report = report
        self._clock = clock
        self._last_sent: dict[tuple[str, str], float] = {}

    def show(self, text: str, row: str, current: int, total: int) -> None:
        """Report a row's progress bar, at most once per `BAR_INTERVAL_S` for each text and row.

        A full bar is always reported.
        """
        now = self._clock()
        last = self._last_sent.get((text, row))
        if last is None or now - last >= BAR_INTERVAL_S or current == total:
            self._last_sent[text, row] = now
            self._report(make_bar(text, row, current, total))


def read_progress(
    work: Callable[[ProgressReporter], Awaitable[None]],
) -> AsyncGenerator[Progress, None]:
    """Run `work` and yield its progress; raise its error after the last message.

    Closing the generator cancels the work and waits for it to finish.
    """
    queue = ProgressQueue()
    return read_while_running(partial(work, queue.put), queue.items(), queue.close)

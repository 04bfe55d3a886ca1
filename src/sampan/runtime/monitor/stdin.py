"""A process's standard input: a pipe, or the master of its terminal."""

from __future__ import annotations

import os

from sampan.runtime.monitor.loop import WRITE, Loop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MAX_BUFFER_BYTES = 1 << 16  # buffer limit, at which reading from clients pauses


def _do_nothing() -> None:
    return


class Stdin:
    """A writer to the process that never blocks.

    A pipe without a reader is closed. A terminal remains open, because the container may reopen it.
    It is polled only while a write is pending, since it reports a hangup whenever no process has it
    open.
    """

    def __init__(self, loop: Loop, fd: int, *, terminal: bool = False) -> None:
        os.set_blocking(fd, False)
        self._loop = loop
        self._fd = fd
        self._terminal = terminal
        self._buffer = bytearray()
        self._closing = False
        self.on_change: Callable[[], object] = _do_nothing
        if not terminal:
            loop.watch(fd, 0, self._on_ready)

    @property
    def has_capacity(self) -> bool:
        """True if the buffer is below its limit, or if stdin is closed and discards input."""
        return self._fd < 0 or len(self._buffer) < MAX_BUFFER_BYTES

    def write(self, data: bytes) -> None:
        """Buffer the data and write what is possible; discard it if stdin is closed or closing."""
        if self._fd >= 0 and not self._closing:
            self._buffer += data
            self._flush()

    def close_after_flush(self) -> None:
        """Close once everything is written."""
        self._closing = True
        self._flush()

    def close(self) -> None:
        """Close now, discarding buffered input. Idempotent."""
        if self._fd >= 0:
            self._loop.forget(self._fd)
            os.close(self._fd)
            self._fd = -1
            self._buffer.clear()

    def _on_ready(self, events: int) -> None:
        """Flush the buffer or handle a hangup, then call `on_change`."""
        if events & WRITE and self._buffer:
            self._flush()
        elif events & ~WRITE:
            self._on_hangup()
        self.on_change()

    def _on_hangup(self) -> None:
        """Close a pipe that lost its reader; for a terminal only drop the buffered input."""
        if not self._terminal:
            self.close()
            return
        self._buffer.clear()
        self._loop.forget(self._fd)

    def _flush(self) -> None:
        """Write the buffer without blocking; poll for the rest, and treat errors as a hangup.

        Once the buffer is empty, closes if `close_after_flush` was called, or else stops polling.
        """
        if self._fd < 0:
            return
        try:
            while self._buffer:
                del self._buffer[: os.write(self._fd, self._buffer)]
        except BlockingIOError:
            self._watch_for_writing()
            return
        except OSError:
            self._on_hangup()
            return
        if self._closing:
            self.close()
        elif self._terminal:
            self._loop.forget(self._fd)
        else:
            self._loop.change(self._fd, 0)

    def _watch_for_writing(self) -> None:
        """Poll the descriptor for writing; does not block."""
        if self._terminal:
            self._loop.forget(self._fd)
            self._loop.watch(self._fd, WRITE, self._on_ready)
        else:
            self._loop.change(self._fd, WRITE)

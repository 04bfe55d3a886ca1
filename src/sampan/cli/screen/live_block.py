"""A block of terminal lines that is redrawn in place, below everything else that is printed.

A redraw moves the cursor up by the block's height, so it would overwrite any text that was printed
since the last frame. While a block is open, it therefore replaces `sys.stdout` and `sys.stderr`:
each write erases the block first, and the next frame appears below the new text.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, redirect_stderr, redirect_stdout, suppress
from threading import RLock
from typing import TextIO, cast

from sampan.cli.terminal import get_size


class LiveBlock:
    """The block on the terminal `out`. Any thread may draw or print."""

    def __init__(self, out: TextIO) -> None:
        self._out = out
        self._lock = RLock()
        self._redirects = ExitStack()
        self._height = 0
        self._is_open = False
        self._is_suspended = False
        self._is_line_open = False  # a prompt, or the first part of a line

    def open(self) -> None:
        """Print the output of the standard streams above the block, until `close`. Idempotent."""
        if self._is_open:
            return
        self._is_open = True
        for stream, redirect in ((sys.stdout, redirect_stdout), (sys.stderr, redirect_stderr)):
            if stream.isatty():
                self._redirects.enter_context(redirect(cast("TextIO", _StreamAbove(self, stream))))

    def close(self, lines: Sequence[str]) -> None:
        """Draw the last frame, which remains and may have any size; restore the streams."""
        with self._lock:
            self._redirects.close()
            if self._is_line_open:
                self.write_above(self._out, "\n")
            self.draw(lines)
            self._height = 0

    def measure(self) -> tuple[int, int]:
        """Return the greatest width and height of a frame.

        Some terminals wrap in the last column, and the cursor rests in the last row.
        """
        rows = columns = 0
        with suppress(OSError):  # `--progress tty` also works with a stream that is no terminal
            rows, columns = get_size(self._out.fileno())
        return max((columns or 80) - 1, 1), max((rows or 25) - 1, 1)

    def draw(self, lines: Sequence[str]) -> None:
        """Replace the previous frame with lines that fit `measure`."""
        with self._lock:
            if self._is_suspended or self._is_line_open or not (lines or self._height):
                return
            up = f"\033[{self._height}A" if self._height else ""
            body = "".join(f"\033[2K{line}\n" for line in lines)
            self._height = len(lines)
            self._out.write(f"{up}\r\033[?25l{body}\033[J\033[?25h")
            self._out.flush()

    def write_above(self, stream: TextIO, text: str) -> None:
        """Erase the block and write text that remains."""
        with self._lock:
            self.draw(())
            stream.write(text)
            stream.flush()
            if text and not self._is_suspended:
                self._is_line_open = not text.endswith("\n")

    @contextmanager
    def suspended(self) -> Iterator[None]:
        """Hide the block, so that another display can use the terminal."""
        with self._lock:
            self.draw(())
            self._is_suspended = True
        try:
            yield
        finally:
            self._is_suspended = False


class _StreamAbove:
    """A text stream whose output appears above a block."""

    def __init__(self, block: LiveBlock, stream: TextIO) -> None:
        self._block = block
        self._stream = stream

    def write(self, text: str) -> int:
        self._block.write_above(self._stream, text)
        return len(text)

    def __getattr__(self, name: str) -> object:
        return getattr(self._stream, name)

"""Copies a container's output to our standard output and error.

Without a terminal the engine sends frames: an 8-byte header (stream, three zeros, the payload's
length), then the payload. The payload goes to descriptor 1 or 2 as it comes, without waiting for
the frame's end.
"""

from __future__ import annotations

import os

from sampan.cli.command import Exit

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable

STDOUT = 1
STDERR = 2
SYSTEM_ERROR = 3
HEADER_SIZE = 8


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, waiting if the descriptor is non-blocking and full."""
    view = memoryview(data)
    while view:
        try:
            view = view[os.write(descriptor, view) :]
        except BlockingIOError:
            import select

            select.select([], [descriptor], [])


class FrameWriter:
    """A writer of framed output to descriptors 1 and 2; a frame may come in many parts."""

    __slots__ = ("_error", "_header", "_left", "_stream")

    def __init__(self) -> None:
        self._header = b""
        self._left = 0
        self._stream = STDOUT
        self._error = b""

    def feed(self, data: bytes) -> None:
        """Demultiplex `data` to stdout and stderr. Raises Exit on an error frame."""
        while data:
            if not self._left:
                missing = HEADER_SIZE - len(self._header)
                self._header += data[:missing]
                data = data[missing:]
                if len(self._header) < HEADER_SIZE:
                    return
                self._stream = self._header[0]
                self._left = int.from_bytes(self._header[4:8], "big")
                self._header = b""
                continue
            chunk = data[: self._left]
            data = data[self._left :]
            self._left -= len(chunk)
            self._write_payload(chunk)

    def _write_payload(self, chunk: bytes) -> None:
        """Write part of a frame to stdout or stderr; raise Exit for an error frame."""
        if self._stream == SYSTEM_ERROR:
            self._error += chunk
            if not self._left:
                text = self._error.decode("utf-8", "replace")
                raise Exit(1, f"error from daemon in stream: {text}")
            return
        write_all(STDERR if self._stream == STDERR else STDOUT, chunk)


def copy_output(chunks: Iterable[bytes], *, framed: bool) -> None:
    """Copy a container's output to stdout and stderr until EOF. Raises Exit on an error frame."""
    if not framed:
        for chunk in chunks:
            write_all(STDOUT, chunk)
        return
    frames = FrameWriter()
    for chunk in chunks:
        frames.feed(chunk)

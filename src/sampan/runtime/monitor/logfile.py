"""The writing side of the json-file log: one JSON object per line, with at most 16 KiB of text.

The output of one read(2) is logged with one write(2), and shares one timestamp. Text that needs no
JSON escaping becomes records through a single replace, at 0.5 GB/s; other text goes through the C
encoder first. An incomplete last line is buffered. A file that has reached `max_size_bytes` is
rotated (rotation.py) before the next record.
"""

from __future__ import annotations

import os
import time

from sampan.lib.jsontext import quote
from sampan.runtime.monitor.lines import LINE_BYTES, has_long_line, split_long
from sampan.runtime.monitor.rotation import LogRotator

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.runtime.monitor.rotation import Expect

_ESCAPED_BYTES = bytes(range(32)).replace(b"\n", b"") + b'"\\'  # what JSON escapes besides newlines
# Stands for a newline while JSON escapes the rest; JSON leaves it alone.
_NEWLINE_PLACEHOLDER = "\x7f"


class Stamp:
    """A clock that formats the time as RFC3339Nano, and caches the part up to the seconds."""

    def __init__(self) -> None:
        self._second = -1
        self._text = ""

    def now(self) -> str:
        """Return the current UTC time as RFC3339Nano, without trailing zeros in the fraction."""
        second, fraction = divmod(time.time_ns(), 1_000_000_000)
        if second != self._second:
            self._second = second
            self._text = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second))
        digits = f"{fraction:09d}".rstrip("0")
        return f"{self._text}.{digits}Z" if digits else f"{self._text}Z"


def encode_lines(text: bytes, tail: str) -> bytes:
    """Encode whole lines (`text` ends with a newline) as JSON records that end in `tail`.

    Invalid UTF-8 becomes U+FFFD.
    """
    separator = f'\\n{tail}{{"log":"'
    if len(text.translate(None, _ESCAPED_BYTES)) == len(text) and _is_utf8(text):
        body = text[:-1].replace(b"\n", separator.encode())
    else:
        body = _escape(text.decode("utf-8", "replace")[:-1], separator).encode("utf-8", "replace")
    return b'{"log":"%b\\n%b' % (body, tail.encode())


def _is_utf8(text: bytes) -> bool:
    if text.isascii():
        return True
    try:
        text.decode()
    except UnicodeDecodeError:
        return False
    return True


def _escape(text: str, separator: str) -> str:
    """Escape the text for a JSON string, with `separator` in place of each newline."""
    if _NEWLINE_PLACEHOLDER in text:
        return separator.join(quote(line)[1:-1] for line in text.split("\n"))
    return quote(text.replace("\n", _NEWLINE_PLACEHOLDER))[1:-1].replace(
        _NEWLINE_PLACEHOLDER, separator
    )


def encode_record(text: bytes, tail: str) -> bytes:
    """Encode text, with or without a final newline, as one JSON record that ends in `tail`."""
    body = quote(text.decode("utf-8", "replace"))
    return f'{{"log":{body[:-1]}{tail}'.encode("utf-8", "replace")


class LogFile:
    holds_back = False  # no backpressure is needed, because write(2) blocks

    def __init__(
        self,
        path: str,
        *,
        max_size_bytes: int = 0,
        max_files: int = 1,
        compress: bool = False,
        attrs: str = "",
        expect: Expect | None = None,
    ) -> None:
        self._path = path
        self._max_size_bytes = max_size_bytes
        self._rotator = LogRotator(path, max_files=max_files, compress=compress, expect=expect)
        self._attrs = f'"attrs":{attrs},' if attrs else ""
        self._partial = {"stdout": b"", "stderr": b""}
        self._clock = Stamp()
        self._fd = -1
        self._size = 0
        self._open()

    def write(self, stream: str, data: bytes) -> None:
        """Log all complete lines, and buffer the stream's incomplete last line.

        Lines above 16 KiB are split into several records. May rotate the file. Records that cannot
        be written are dropped.
        """
        buffered = self._partial[stream]
        text = buffered + data if buffered else data
        end = text.rfind(b"\n") + 1
        if end == 0 and len(text) <= LINE_BYTES:
            self._partial[stream] = text
            return
        tail = self._format_tail(stream)
        if has_long_line(text):
            self._write_long(stream, text, tail)
            return
        self._partial[stream] = text[end:]
        self._append(encode_lines(text[:end], tail))

    def flush(self) -> None:
        """Log the last lines of streams that ended without a newline."""
        for stream, text in self._partial.items():
            if text:
                self._partial[stream] = b""
                self._append(encode_record(text, self._format_tail(stream)))

    def close(self) -> None:
        """Log the unfinished last lines, close the file, and wait briefly for compression."""
        self.flush()
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1
        self._rotator.close()

    def _format_tail(self, stream: str) -> str:
        """Return the end of a JSON record that follows its text: stream, attributes and time."""
        return f'","stream":"{stream}",{self._attrs}"time":"{self._clock.now()}"}}\n'

    def _write_long(self, stream: str, text: bytes, tail: str) -> None:
        """Log the text with long lines split into records; buffer an incomplete last line."""
        chunks = split_long(text)
        last = chunks[-1]
        is_complete = last.endswith(b"\n")
        self._partial[stream] = b"" if is_complete else last
        finished = chunks if is_complete else chunks[:-1]
        self._append(b"".join(encode_record(chunk, tail) for chunk in finished))

    def _append(self, data: bytes) -> None:
        """Write records, rotating before the first that begins at or beyond the limit."""
        if self._max_size_bytes:
            while data and self._size + len(data) > self._max_size_bytes:
                if self._size >= self._max_size_bytes:
                    self._rotate()
                    continue
                cut = data.find(b"\n", self._max_size_bytes - self._size - 1) + 1
                self._write_records(data[:cut])
                data = data[cut:]
        if data:
            self._write_records(data)

    def _write_records(self, data: bytes) -> None:
        """Append encoded records to the file, opening it if needed; drop them if that fails.

        After a partial write, the file is truncated to its last complete record.
        """
        if self._fd < 0:
            self._open()
        if self._fd < 0:
            return
        view = memoryview(data)
        try:
            while view:
                view = view[os.write(self._fd, view) :]
        except OSError:  # disk full: drop these lines and keep the container running
            complete_bytes = data.rfind(b"\n", 0, len(data) - len(view)) + 1
            os.ftruncate(self._fd, self._size + complete_bytes)  # remove a partial record
            self._size += complete_bytes
            return
        self._size += len(data)

    def _open(self) -> None:
        """Open the log for appending and terminate a torn last record, ignoring errors."""
        self._fd = -1
        try:
            flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
            self._fd = os.open(self._path, flags, 0o640)
            self._size = os.fstat(self._fd).st_size
            if self._size and os.pread(self._fd, 1, self._size - 1) != b"\n":  # power failure
                self._size += os.write(self._fd, b"\n")
        except OSError:
            if self._fd >= 0:
                os.close(self._fd)
            self._fd = -1
            self._size = 0

    def _rotate(self) -> None:
        """Rotate and reopen the log; truncate it if the rotation fails."""
        if self._fd >= 0:
            os.close(self._fd)
        try:
            self._rotator.rotate()
        except OSError:  # the directory is missing or not writable
            pass
        self._open()
        if self._fd >= 0 and self._size >= self._max_size_bytes:  # the rename failed
            os.ftruncate(self._fd, 0)
            self._size = 0

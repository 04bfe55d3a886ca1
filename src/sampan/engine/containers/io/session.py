"""An attach or exec session: output, input, half-close and detach keys.

The monitor frames the output already (8-byte headers unless there is a terminal), so a session only
pumps bytes, unless the client wants the other form (`add_frame`, `make_unframer`). Reading ends
with `b""` when the process's output is over or the client detached. The stream may come later than
the session: the reads and writes of a client that attached before the start wait for it.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Protocol

from sampan.errors import InvalidArgument
from sampan.runtime.streams import TaskStream
from sampan.wire.stdcopy import Demultiplexer, Stream, frame

DEFAULT = "ctrl-p,ctrl-q"

_CTRL = {"@": 0, "[": 27, "\\": 28, "]": 29, "^": 30, "_": 31}


class StreamSource(Protocol):
    """Provides a process's stream, now or after its start (attach_hub.PendingAttach)."""

    async def stream(self) -> TaskStream | None: ...

    async def cancel(self) -> None:
        """Cancel the attachment, closing its stream if there is one."""


class Ready:
    """A source whose stream is already available; None means that there is nothing to read."""

    def __init__(self, stream: TaskStream | None) -> None:
        self._stream = stream

    async def stream(self) -> TaskStream | None:
        return self._stream

    async def cancel(self) -> None:
        """Close the stream, if there is one."""
        if self._stream is not None:
            await self._stream.aclose()


def add_frame(data: bytes) -> bytes:
    """Wrap a terminal's output for a client that expects frames."""
    return frame(Stream.STDOUT, data)


def make_unframer() -> Callable[[bytes], bytes]:
    """Return a function that strips frame headers; it returns b"" until a frame is complete."""
    frames = Demultiplexer()
    return lambda data: b"".join(payload for _, payload in frames.feed(data))


class ProcessSession:
    """One attached client. The output is raw if `tty` is set, and framed otherwise.

    `replay` (stored logs) is sent first. The detach `keys` end the session without stopping the
    process, work only with a terminal, and trigger `on_detach` once. `convert` transforms the
    output. `on_end` is awaited before EOF is reported, and `on_close` is called by `aclose`.
    """

    def __init__(
        self,
        source: StreamSource,
        *,
        tty: bool,
        stdin: bool,
        keys: bytes = b"",
        replay: AsyncIterator[bytes] | None = None,
        on_detach: Callable[[], None] | None = None,
        on_end: Callable[[], Awaitable[None]] | None = None,
        on_close: Callable[[], object] | None = None,
        reshape: Callable[[bytes], bytes] | None = None,
    ) -> None:
        self.tty = tty
        self._reshape = reshape
        self._on_end = on_end
        self._on_close = on_close
        self._source = source
        self._stdin = stdin
        self._scanner = DetachScanner(keys if tty and stdin else b"")
        self._replay = replay
        self._on_detach = on_detach
        self._detached = asyncio.Event()

    async def read(self) -> bytes:
        """Return the next bytes of output; `b""` at the end."""
        if self._replay is not None:
            async for chunk in self._replay:
                return chunk
            self._replay = None
        if not self._scanner.armed:
            return await self._read_stream()
        return await self._read_until_detached()

    async def _read_stream(self) -> bytes:
        """Return the process's next chunk of output, or b"" at its end."""
        stream = await self._source.stream()
        while data := b"" if stream is None else await stream.read():
            if shaped := self._reshape(data) if self._reshape else data:
                return shaped
        if self._on_end is not None:
            await self._on_end()
        return b""

    async def _read_until_detached(self) -> bytes:
        """Return the next chunk of output, or b"" at its end or when the client detaches."""
        reading = asyncio.ensure_future(self._read_stream())
        leaving = asyncio.ensure_future(self._detached.wait())
        try:
            await asyncio.wait({reading, leaving}, return_when=asyncio.FIRST_COMPLETED)
            return reading.result() if reading.done() else b""
        finally:
            leaving.cancel()
            if not reading.done():
                reading.cancel()

    async def write(self, data: bytes) -> None:
        """Pass the client's input on, watching for the detach keys; drop it without stdin."""
        if not self._stdin or self._detached.is_set():
            return
        passed, detach = self._scanner.feed(data)
        if passed and (stream := await self._source.stream()) is not None:
            await stream.write(passed)
        if detach:
            self._detached.set()
            if self._on_detach is not None:
                self._on_detach()

    async def close_stdin(self) -> None:
        """Close the process's stdin; its output continues."""
        if self._stdin and not self._detached.is_set():
            stream = await self._source.stream()
            if stream is not None:
                stream.close_stdin()

    async def aclose(self) -> None:
        if self._on_close is not None:
            self._on_close()
        await self._source.cancel()


class InvalidDetachKeys(InvalidArgument):
    def __init__(self, keys: str) -> None:
        super().__init__(f"Invalid detach keys ({keys}) provided")


def parse_detach_keys(keys: str) -> bytes:
    """Turn keys such as `ctrl-a,x,DEL` into a terminal's bytes. Raises InvalidDetachKeys."""
    return bytes(_parse_key(word, keys) for word in keys.split(","))


def _parse_key(word: str, keys: str) -> int:
    """Convert one of the detach `keys`, such as "ctrl-p", to its byte value."""
    if len(word) == 1 and word.isascii():
        return ord(word)
    if word == "DEL":
        return 127
    name = word.removeprefix("ctrl-")
    if len(name) == 1 and name != word:
        if "a" <= name <= "z":  # no capitals, as in Docker
            return ord(name) - ord("a") + 1
        if name in _CTRL:
            return _CTRL[name]
    raise InvalidDetachKeys(keys)


class DetachScanner:
    """Scans input for the detach keys, buffering a partial match."""

    def __init__(self, sequence: bytes) -> None:
        self._sequence = sequence
        self._seen = 0

    @property
    def armed(self) -> bool:
        """Whether there is a detach key sequence to watch for."""
        return bool(self._sequence)

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """Return the bytes to pass on, and whether the detach sequence is complete."""
        keys = self._sequence
        if not keys:  # fast path for piped input, which can be gigabytes
            return data, False
        passed = bytearray()
        at = 0
        while at < len(data):
            if not self._seen:
                begin = data.find(keys[:1], at)
                if begin < 0:
                    passed += data[at:]
                    break
                passed += data[at:begin]
                self._seen, at = 1, begin + 1
            elif data[at] == keys[self._seen]:
                self._seen += 1
                at += 1
            else:
                passed += keys[: self._seen]
                self._seen = 0  # this byte may start a new match
            if self._seen == len(keys):
                return bytes(passed), True
        return bytes(passed), False

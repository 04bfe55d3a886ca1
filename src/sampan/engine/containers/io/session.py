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
from sampan.wire.stdcopy import Demultiplexer, Stream, encode_frame

DEFAULT_DETACH_KEYS = "ctrl-p,ctrl-q"

_CTRL_CODES = {"@": 0, "[": 27, "\\": 28, "]": 29, "^": 30, "_": 31}


class StreamSource(Protocol):
    """Provides a process's stream, now or after its start (attach_hub.PendingAttach)."""

    async def stream(self) -> TaskStream | None: ...

    async def cancel(self) -> None:
        """Cancel the attachment, closing its stream if there is one."""


class ReadyStreamSource:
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
    """Wrap a terminal's output in one stdout frame, for a client that expects frames."""
    return encode_frame(Stream.STDOUT, data)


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
        convert: Callable[[bytes], bytes] | None = None,
    ) -> None:
        self.tty = tty
        self._convert = convert
        self._on_end = on_end
        self._on_close = on_close
        self._source = source
        self._stdin = stdin
        self._scanner = DetachScanner(keys if tty and stdin else b"")
        self._replay = replay
        self._on_detach = on_detach
        self._detached = asyncio.Event()

    async def read(self) -> bytes:
        """Return the next bytes of output, the replay first; `b""` at the end or after a detach."""
        if self._replay is not None:
            async for chunk in self._replay:
                return chunk
            self._replay = None
        if not self._scanner.is_enabled:
            return await self._read_stream()
        return await self._read_until_detached()

    async def _read_stream(self) -> bytes:
        """Return the process's next converted chunk; at the end, await `on_end` and return b""."""
        stream = await self._source.stream()
        while data := b"" if stream is None else await stream.read():
            if converted := self._convert(data) if self._convert else data:
                return converted
        if self._on_end is not None:
            await self._on_end()
        return b""

    async def _read_until_detached(self) -> bytes:
        """Return the next chunk of output, or b"" at its end or when the client detaches."""
        read_task = asyncio.ensure_future(self._read_stream())
        detach_task = asyncio.ensure_future(self._detached.wait())
        try:
            await asyncio.wait({read_task, detach_task}, return_when=asyncio.FIRST_COMPLETED)
            return read_task.result() if read_task.done() else b""
        finally:
            detach_task.cancel()
            if not read_task.done():
                read_task.cancel()

    async def write(self, data: bytes) -> None:
        """Pass the client's input on, watching for the detach keys, which call `on_detach`.

        Input is dropped without stdin, and after a detach.
        """
        if not self._stdin or self._detached.is_set():
            return
        forwarded, detach = self._scanner.feed(data)
        if forwarded and (stream := await self._source.stream()) is not None:
            await stream.write(forwarded)
        if detach:
            self._detached.set()
            if self._on_detach is not None:
                self._on_detach()

    async def close_stdin(self) -> None:
        """Close the process's stdin, unless it isn't attached or the client has detached.

        The output continues.
        """
        if self._stdin and not self._detached.is_set():
            stream = await self._source.stream()
            if stream is not None:
                stream.close_stdin()

    async def aclose(self) -> None:
        """Call `on_close`, and close the stream or stop waiting for it; send no signal."""
        if self._on_close is not None:
            self._on_close()
        await self._source.cancel()


class InvalidDetachKeys(InvalidArgument):
    def __init__(self, keys: str) -> None:
        super().__init__(f"Invalid detach keys ({keys}) provided")


def parse_detach_keys(keys: str) -> bytes:
    """Turn keys such as `ctrl-a,x,DEL` into a terminal's bytes. Raises InvalidDetachKeys."""
    return bytes(_parse_key(key, keys) for key in keys.split(","))


def _parse_key(key: str, keys: str) -> int:
    """Convert one of the detach `keys` to its byte value.

    Accepts an ASCII character, `DEL`, and `ctrl-` with a lowercase letter or a key of
    `_CTRL_CODES`. Raises InvalidDetachKeys, which quotes `keys`.
    """
    if len(key) == 1 and key.isascii():
        return ord(key)
    if key == "DEL":
        return 127
    name = key.removeprefix("ctrl-")
    if len(name) == 1 and name != key:
        if "a" <= name <= "z":  # no capitals, as in Docker
            return ord(name) - ord("a") + 1
        if name in _CTRL_CODES:
            return _CTRL_CODES[name]
    raise InvalidDetachKeys(keys)


class DetachScanner:
    """Scans input for the detach keys, buffering a partial match."""

    def __init__(self, sequence: bytes) -> None:
        self._sequence = sequence
        self._matched = 0

    @property
    def is_enabled(self) -> bool:
        """Return whether there is a detach key sequence to watch for."""
        return bool(self._sequence)

    def feed(self, data: bytes) -> tuple[bytes, bool]:
        """Return the bytes to pass on, and whether the detach sequence is complete.

        A partial match is withheld until it fails. The sequence and the bytes after it are dropped.
        """
        keys = self._sequence
        if not keys:  # fast path for piped input, which can be gigabytes
            return data, False
        forwarded = bytearray()
        offset = 0
        while offset < len(data):
            if not self._matched:
                start = data.find(keys[:1], offset)
                if start < 0:
                    forwarded += data[offset:]
                    break
                forwarded += data[offset:start]
                self._matched = 1
                offset = start + 1
            elif data[offset] == keys[self._matched]:
                self._matched += 1
                offset += 1
            else:
                forwarded += keys[: self._matched]
                self._matched = 0  # this byte may start a new match
            if self._matched == len(keys):
                return bytes(forwarded), True
        return bytes(forwarded), False

"""Byte streams between the event loop and threads, with back-pressure both ways.

`stream_from_thread` runs a blocking writer (a tar being written) in a thread and gives its bytes to
async code; `stream_to_thread` runs a blocking reader (an extractor) in a thread and feeds it from
async code. Each stream has its own thread, so a slow client delays nobody else. When one side
stops, the other side gets `BrokenPipeError` (writer) or sees the failure (reader).
"""

import asyncio
import threading
from abc import abstractmethod
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from queue import SimpleQueue
from typing import Protocol, TypeVar

from sampan.errors import Cancelled
from sampan.lib.concurrency.workers import run_in_own_thread, shield

Result = TypeVar("Result")

CHUNK_BYTES = 256 * 1024
MIN_ZERO_COPY_BYTES = 32 * 1024  # smaller writes are buffered
MAX_QUEUED_CHUNKS = 2  # from a thread to the event loop
BATCH_BYTES = 2 << 20  # at most two batches are queued for a thread


class BlockingSink(Protocol):
    def write(self, data: bytes | memoryview, /) -> object: ...


class BlockingSource(Protocol):
    def read(self, size: int, /) -> bytes: ...


class DirectSink(Protocol):
    """A destination that a thread can write to without the event loop."""

    async def open(self) -> bool:
        """Prepare for `write`; return False if the bytes must go through the loop after all."""

    def write(self, chunks: list[bytes | memoryview]) -> None:
        """Send the chunks, blocking the calling thread. Raises ConnectionError."""

    def interrupt(self) -> None:
        """Interrupt the open sink, so that a waiting `write` fails."""

    def close(self) -> None:
        """Release the open sink after the last `write`."""


class DirectSource(AsyncIterator[bytes], BlockingSource):
    """A source that a thread may be able to read without the event loop."""

    @abstractmethod
    def open(self) -> bool:
        """Prepare for `read`; return False if the bytes must go through the loop after all."""

    @abstractmethod
    def interrupt(self) -> None:
        """Make `read` fail with Cancelled, also while it waits."""

    @abstractmethod
    def close(self) -> None:
        """Release the open source after the last `read`."""


class _ThreadWriter:
    """The writer side of `stream_from_thread`: buffers small writes and applies back-pressure."""

    def __init__(self, *, has_direct_sink: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._may_request_sink = has_direct_sink
        self._buffer = bytearray()
        self.chunks: asyncio.Queue[bytes | None] = asyncio.Queue()  # b"" requests the sink
        self.free_slots = threading.Semaphore(MAX_QUEUED_CHUNKS)
        self.sink_decided = threading.Event()  # the direct sink is open, or unavailable
        self.direct_sink: DirectSink | None = None
        self.is_abandoned = False

    def write(self, data: bytes | memoryview, /) -> int:
        """Buffer `data`, flush at CHUNK_BYTES, and return its length.

        May block. At the first full chunk, asks the event loop to open the direct sink, if any.
        Large writes then go straight to that sink. Raises ConnectionError if the reader is gone.
        """
        if self._may_request_sink and len(self._buffer) + len(data) >= CHUNK_BYTES:
            self._may_request_sink = False
            self._enqueue(b"")
            self.sink_decided.wait()
        if self.direct_sink is not None and len(data) >= MIN_ZERO_COPY_BYTES:
            buffer, self._buffer = self._buffer, bytearray()
            self.direct_sink.write([memoryview(buffer), data])
        else:
            self._buffer += data
            if len(self._buffer) >= CHUNK_BYTES:
                self.flush()
        return len(data)

    def flush(self) -> None:
        """Pass any buffered bytes to the direct sink if it is open, or else to the event loop."""
        buffer, self._buffer = self._buffer, bytearray()
        if buffer and self.direct_sink is not None:
            self.direct_sink.write([memoryview(buffer)])
        elif buffer:
            self._enqueue(bytes(buffer))

    def _enqueue(self, chunk: bytes) -> None:
        """Block until the chunk can be queued. Raises BrokenPipeError if the reader is gone."""
        if self.is_abandoned:
            raise BrokenPipeError("the reader has gone")
        self.free_slots.acquire()
        self._loop.call_soon_threadsafe(self.chunks.put_nowait, chunk)

    def abandon(self) -> None:
        """Wake the writer wherever it waits, and make its next write fail."""
        self.is_abandoned = True
        self.free_slots.release()
        self.sink_decided.set()
        if self.direct_sink is not None:
            self.direct_sink.interrupt()


async def stream_from_thread(
    write: Callable[[BlockingSink], object], direct_sink: DirectSink | None = None
) -> AsyncGenerator[bytes, None]:
    """Run `write(out)` in a thread and yield what it writes; its failure is raised at the end.

    Output longer than a chunk goes to `direct_sink` instead, if that can be opened; the sink is
    closed afterwards. If the reader stops early, the thread's writes fail and the thread is
    awaited.
    """
    out = _ThreadWriter(has_direct_sink=direct_sink is not None)

    def work() -> None:
        write(out)
        out.flush()

    def on_done(_: object) -> None:  # not in the `finally`, which a second cancellation cuts short
        out.chunks.put_nowait(None)
        if out.direct_sink is not None:
            out.direct_sink.close()

    thread = asyncio.ensure_future(run_in_own_thread(work))
    thread.add_done_callback(on_done)
    try:
        while (chunk := await out.chunks.get()) is not None:
            out.free_slots.release()
            if chunk:
                yield chunk
            elif direct_sink is not None:
                out.direct_sink = direct_sink if await direct_sink.open() else None
                out.sink_decided.set()
        await thread
    finally:
        if not thread.done():
            out.abandon()
        await asyncio.gather(thread, return_exceptions=True)


class _ThreadReader:
    """A file for a thread to read, which a task fills from `source`."""

    def __init__(self, source: AsyncIterator[bytes]) -> None:
        self._loop = asyncio.get_running_loop()
        self._chunks: SimpleQueue[bytes | None] = SimpleQueue()  # None: end of batch; b"": EOF
        self._remainder = b""
        self._free_batches = asyncio.Semaphore(1)
        self.failure: Exception | None = None
        self.task = asyncio.create_task(self._fill(source))

    async def _fill(self, source: AsyncIterator[bytes]) -> None:
        """Queue the source's chunks with back-pressure, then EOF; close a generator source.

        An error of the source is stored in `failure`, not raised.
        """
        batch_bytes = 0
        try:
            async for chunk in source:
                if chunk:
                    self._chunks.put(chunk)
                batch_bytes += len(chunk)
                if batch_bytes >= BATCH_BYTES:
                    batch_bytes = 0
                    self._chunks.put(None)
                    await self._free_batches.acquire()
        except Exception as error:  # noqa: BLE001 - raised again, for the reader and its caller
            self.failure = error
        finally:
            self._chunks.put(b"")
            if isinstance(source, AsyncGenerator):
                await source.aclose()

    def interrupt(self) -> None:
        """Stop filling, and make `read` fail with Cancelled."""
        self.failure = Cancelled("the stream was cancelled")
        self._chunks.put(b"")
        self.task.cancel()

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes, waiting for at least one; b"" at the end of the stream.

        Raises the source's error, even if chunks remain, or Cancelled after `interrupt`.
        """
        while (chunk := self._remainder or self._chunks.get()) is None:
            self._loop.call_soon_threadsafe(self._free_batches.release)
        if not chunk:
            self._chunks.put(chunk)  # for the next call
        if self.failure is not None:
            raise self.failure
        self._remainder = chunk[size:]
        return chunk[:size]


async def stream_to_thread(
    source: AsyncIterator[bytes], read: Callable[[BlockingSource], Result]
) -> Result:
    """Run `read(file)` in a thread, fed from `source`, and return its result.

    If `read` returns early, the rest of the source is not awaited. A source error is passed to
    `read` and takes precedence over its error, since a broken stream looks like a corrupt archive.
    On cancellation, `read` gets Cancelled and the thread is awaited.
    """
    file = source if isinstance(source, DirectSource) and source.open() else _ThreadReader(source)
    thread = asyncio.ensure_future(run_in_own_thread(read, file))
    # Not in the `finally`: a second cancellation cuts that short.
    if isinstance(file, DirectSource):
        thread.add_done_callback(lambda _: file.close())
    try:
        return await shield(thread)
    except Exception:
        if isinstance(file, _ThreadReader) and file.failure is not None:
            raise file.failure from None
        raise
    finally:
        file.interrupt()
        tasks = [file.task] if isinstance(file, _ThreadReader) else []
        await asyncio.gather(thread, *tasks, return_exceptions=True)

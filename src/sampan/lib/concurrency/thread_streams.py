"""Byte streams between the event loop and threads, with back-pressure both ways.

`stream_from_thread` runs a blocking writer (a tar being written) in a thread and gives its bytes to
async code; `stream_to_thread` runs a blocking reader (an extractor) in a thread and feeds it from
async code. Each stream has a thread of its own, so a slow client delays nobody else. When one side
goes away the other one gets `BrokenPipeError` (writer) or sees the failure (reader).
"""

import asyncio
import threading
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from typing import Protocol, TypeVar

from sampan.errors import Cancelled
from sampan.lib.concurrency.workers import run_in_own_thread

Result = TypeVar("Result")

CHUNK_BYTES = 256 * 1024
OWN_PIECE_BYTES = 32 * 1024  # worth sending without a copy
CHUNKS = 2  # on the way to the loop, at most
HELD_BYTES = 4 << 20  # on the way to a thread, at most


class BlockingSink(Protocol):
    def write(self, data: bytes | memoryview, /) -> object: ...


class BlockingSource(Protocol):
    def read(self, size: int, /) -> bytes: ...


class ThreadOutlet(Protocol):
    """A destination that a thread can write to without the event loop."""

    async def open(self) -> bool:
        """Prepare for `write`; return False if the bytes must go through the loop after all."""

    def write(self, pieces: list[bytes | memoryview]) -> None:
        """Send the pieces, blocking the calling thread. Raises ConnectionError."""

    def interrupt(self) -> None:
        """Break the open outlet, so that a waiting `write` fails."""

    def close(self) -> None:
        """Release the open outlet after the last `write`."""


class _Outgoing:
    """The thread's end of `stream_from_thread`: collects small writes, waits while the reader is
    behind.
    """

    def __init__(self, *, has_outlet: bool) -> None:
        self._loop = asyncio.get_running_loop()
        self._asks_for_outlet = has_outlet
        self._buffer = bytearray()
        self.chunks: asyncio.Queue[bytes | None] = asyncio.Queue()  # b"" asks for the outlet
        self.room = threading.Semaphore(CHUNKS)
        self.answered = threading.Event()  # the outlet is open, or won't be
        self.outlet: ThreadOutlet | None = None
        self.is_abandoned = False

    def write(self, data: bytes | memoryview, /) -> int:
        if self._asks_for_outlet and len(self._buffer) + len(data) >= CHUNK_BYTES:
            self._asks_for_outlet = False
            self._hand_over(b"")
            self.answered.wait()
        if self.outlet is not None and len(data) >= OWN_PIECE_BYTES:
            buffer, self._buffer = self._buffer, bytearray()
            self.outlet.write([memoryview(buffer), data])
        else:
            self._buffer += data
            if len(self._buffer) >= CHUNK_BYTES:
                self.flush()
        return len(data)

    def flush(self) -> None:
        buffer, self._buffer = self._buffer, bytearray()
        if buffer and self.outlet is not None:
            self.outlet.write([memoryview(buffer)])
        elif buffer:
            self._hand_over(bytes(buffer))

    def _hand_over(self, chunk: bytes) -> None:
        """Wait for room, then queue the chunk for the event loop; raise if the reader left."""
        if self.is_abandoned:
            raise BrokenPipeError("the reader has gone")
        self.room.acquire()
        self._loop.call_soon_threadsafe(self.chunks.put_nowait, chunk)

    def abandon(self) -> None:
        """Wake the writer wherever it waits, and make its next write fail."""
        self.is_abandoned = True
        self.room.release()
        self.answered.set()
        if self.outlet is not None:
            self.outlet.interrupt()


async def stream_from_thread(
    write: Callable[[BlockingSink], object], outlet: ThreadOutlet | None = None
) -> AsyncGenerator[bytes, None]:
    """Run `write(out)` in a thread and yield what it writes; its failure is raised at the end.

    Output longer than a chunk goes to `outlet` instead, if that can be opened.
    """
    out = _Outgoing(has_outlet=outlet is not None)

    def work() -> None:
        write(out)
        out.flush()

    def finish(_: object) -> None:  # not in the `finally`, which a second cancellation cuts short
        out.chunks.put_nowait(None)
        if out.outlet is not None:
            out.outlet.close()

    thread = asyncio.ensure_future(run_in_own_thread(work))
    thread.add_done_callback(finish)
    try:
        while (chunk := await out.chunks.get()) is not None:
            out.room.release()
            if chunk:
                yield chunk
            elif outlet is not None:
                out.outlet = outlet if await outlet.open() else None
                out.answered.set()
        await thread
    finally:
        if not thread.done():
            out.abandon()
        await asyncio.gather(thread, return_exceptions=True)


class _Incoming:
    """The thread's end of `stream_to_thread`: a file to read from, which the event loop fills."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()
        self._chunks: deque[bytes] = deque()
        self._held_bytes = 0
        self._ended = False
        self._failure: BaseException | None = None
        self._abandoned = False
        self._changed = threading.Condition()
        self._room = asyncio.Event()
        self._room.set()

    async def put(self, chunk: bytes) -> bool:
        """Add a chunk, waiting while the reader is behind; return False if the reader has gone."""
        await self._room.wait()
        with self._changed:
            self._chunks.append(chunk)
            self._held_bytes += len(chunk)
            if self._held_bytes >= HELD_BYTES and not self._abandoned:
                self._room.clear()
            self._changed.notify()
            return not self._abandoned

    def end(self, failure: BaseException | None = None) -> None:
        """End the stream; with `failure`, the reader gets that instead of the end."""
        with self._changed:
            self._ended = True
            self._failure = failure
            self._changed.notify()

    def abandon(self) -> None:
        """Stop waiting for the reader, which has gone. Call this on the event loop."""
        with self._changed:
            self._abandoned = True
        self._room.set()

    def read(self, size: int, /) -> bytes:
        """Return up to `size` bytes, waiting for at least one; b"" at the end of the stream."""
        with self._changed:
            while not self._chunks and not self._ended:
                self._changed.wait()
            if self._failure is not None:
                raise self._failure
            if not self._chunks:
                return b""
            chunk = self._chunks.popleft()
            if len(chunk) > size:
                self._chunks.appendleft(chunk[size:])
                chunk = chunk[:size]
            was_full = self._held_bytes >= HELD_BYTES
            self._held_bytes -= len(chunk)
            if was_full and self._held_bytes < HELD_BYTES:
                self._loop.call_soon_threadsafe(self._room.set)
        return chunk


async def stream_to_thread(
    source: AsyncIterator[bytes], read: Callable[[BlockingSource], Result]
) -> Result:
    """Run `read(file)` in a thread, fed from `source`, and return its result.

    A reader that stops early doesn't wait for the rest. A failing source fails the reader with it,
    and its failure is what is raised: a damaged archive is only how a broken stream looks. When
    cancelled, the reader gets Cancelled, and its end is awaited.
    """
    incoming = _Incoming()
    failures: list[Exception] = []

    async def pump() -> None:
        try:
            async for chunk in source:
                if chunk and not await incoming.put(chunk):
                    break
        except asyncio.CancelledError:
            incoming.end(Cancelled("the stream was cancelled"))
            raise
        except Exception as error:  # noqa: BLE001 - raised again below, by whoever waits
            failures.append(error)
            incoming.end(error)
        else:
            incoming.end()
        finally:
            if isinstance(source, AsyncGenerator):
                await source.aclose()

    pumping = asyncio.create_task(pump())
    reading = asyncio.ensure_future(run_in_own_thread(read, incoming))
    try:
        return await asyncio.shield(reading)
    except asyncio.CancelledError:
        await _cancel_and_wait(pumping)
        await asyncio.wait([reading])
        if not reading.cancelled():
            reading.exception()
        raise
    except Exception:
        if failures:
            raise failures[0] from None
        raise
    finally:
        incoming.abandon()
        await _cancel_and_wait(pumping)


async def _cancel_and_wait(task: asyncio.Task[None]) -> None:
    if not task.done():
        task.cancel()
    await asyncio.wait([task])

"""Let the thread that unpacks an upload read it from the client's socket.

    client --chunked--> socket --> DirectBodyReader --read--> thread

The gate withholds such a body from aiohttp's parser, which would add a third to the daemon's work.
The parser gets what the thread leaves: the last chunk's line, or all that follows a failure.
"""

import asyncio
import os
import re
import select
import socket

from aiohttp import StreamReader

from sampan.errors import Cancelled, InvalidArgument
from sampan.lib.concurrency.thread_streams import CHUNK_BYTES, DirectSource
from sampan.server.connection import ClientConnection

_CHUNK_HEADER = re.compile(rb"\r\n([0-9a-fA-F]{1,16})[ \t]*(?:;[^\r\n]*)?\r\n")
_MAX_LINE_BYTES = 8 << 10


class DirectBodyReader(DirectSource):
    """The body of one request, for the event loop as an iterator or for a thread as a file."""

    _socket: socket.socket  # set by `open`
    _wake_fd = -1  # an eventfd, while open

    def __init__(self, content: StreamReader, connection: ClientConnection) -> None:
        self._content = content
        self._connection = connection
        self._loop = asyncio.get_running_loop()
        self._data = b"\r\n"  # so that the first chunk begins like the others
        self._poll = select.poll()
        self._offset = 0
        self._chunk_remaining = 0  # bytes remaining in the current chunk
        self._is_eof = False

    async def __anext__(self) -> bytes:
        self._connection.parse_upload()
        if chunk := await self._content.readany():
            return chunk
        raise StopAsyncIteration

    def open(self) -> bool:
        """Take the socket from the event loop; return False if the parser has the body.

        A later disconnect interrupts `read`.
        """
        if not self._connection.has_buffered_upload:
            return False
        self._socket, early_data = self._connection.detach_upload()
        self._data += early_data
        self._wake_fd = os.eventfd(0)
        for descriptor in (self._socket, self._wake_fd):
            self._poll.register(descriptor, select.POLLIN)
        self._connection.disconnected.add_done_callback(lambda _: self.interrupt())
        return True

    def read(self, size: int, /) -> bytes:
        """Return up to `size` decoded bytes, waiting for at least one; b"" at the end of the body.

        The end of the body schedules `close`. Raises InvalidArgument for malformed chunks,
        Cancelled, or ConnectionResetError.
        """
        parts = []
        while size and not self._is_eof:
            if self._chunk_remaining and self._offset < len(self._data):
                part = memoryview(self._data)[
                    self._offset : self._offset + min(self._chunk_remaining, size)
                ]
                parts.append(part)
                self._offset += len(part)
                self._chunk_remaining -= len(part)
                size -= len(part)
            elif line := _CHUNK_HEADER.match(self._data, self._offset):
                self._chunk_remaining = int(line[1], 16)
                if self._chunk_remaining:
                    self._offset = line.end()
                else:  # the event loop must detect disconnects again
                    self._is_eof = True
                    self._loop.call_soon_threadsafe(self.close)
            elif not self._receive(may_wait=not parts):
                break
        return b"".join(parts)

    def _receive(self, *, may_wait: bool) -> bool:
        """Append socket data to the unparsed bytes; return False if none is available.

        Raises InvalidArgument for malformed chunks, Cancelled, or ConnectionResetError.
        """
        # Limits the memory that a stalled client pins.
        rest = self._data = self._data[self._offset :]
        self._offset = 0
        if rest.find(b"\n", 2) >= 0 or len(rest) > _MAX_LINE_BYTES:
            raise InvalidArgument("malformed chunked encoding")
        ready = self._connection.wait_in_thread(self._poll, None if may_wait else 0)
        if self._wake_fd in ready:
            raise Cancelled("the stream was cancelled")
        if ready:
            data = self._socket.recv(CHUNK_BYTES)
            if not data:
                raise ConnectionResetError("client went away")
            self._data += data
        return bool(ready)

    def interrupt(self) -> None:
        """Make a blocked `read` raise Cancelled."""
        if self._wake_fd >= 0:
            os.eventfd_write(self._wake_fd, 1)

    def close(self) -> None:
        """Hand the rest of the body back to the parser, in a synthetic chunk. Idempotent."""
        if self._wake_fd >= 0:
            os.close(self._wake_fd)
            self._wake_fd = -1
            self._socket.close()
            self._connection.parse_upload(
                b"%x\r\n " % (self._chunk_remaining + 1) + self._data[self._offset :]
            )

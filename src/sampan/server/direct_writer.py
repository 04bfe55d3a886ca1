"""Let the thread that makes an archive write it to the client's socket.

    thread --write--> DirectBodyWriter --chunked--> socket --> client

The event loop sends only the head and the end of the response, because passing the body through the
loop takes more than twice the CPU time. Short bodies, and all bodies over TLS, still use the loop.
"""

import select
import socket
from contextlib import suppress

from aiohttp import HttpVersion11, web

from sampan.server.call import EngineCall


class DirectBodyWriter:
    """A duplicate of the client's socket for one response: implements `DirectSink`."""

    response: web.StreamResponse  # set by `streams.send_bytes`
    _socket: socket.socket  # set by `open`

    def __init__(self, call: EngineCall) -> None:
        self._request = call.request
        self._connection = call.connection

    async def open(self) -> bool:
        """Send the headers and duplicate the socket; return False for TLS or HTTP/1.0."""
        if self._request.version < HttpVersion11 or self._connection.ssl_context:
            return False
        await self.response.prepare(self._request)
        self._socket = await self._connection.duplicate_socket()
        return True

    def write(self, chunks: list[bytes | memoryview]) -> None:
        """Send the buffers as one HTTP chunk, blocking while the socket is full."""
        size = b"%x\r\n" % sum(map(len, chunks))
        unsent = [memoryview(buffer) for buffer in (size, *chunks, b"\r\n")]
        while unsent:
            try:
                sent = self._socket.sendmsg(unsent)
            except BlockingIOError:
                self._wait_until_writable()
                continue
            while unsent and sent >= len(unsent[0]):
                sent -= len(unsent.pop(0))
            if sent:
                unsent[0] = unsent[0][sent:]

    def _wait_until_writable(self) -> None:
        poll = select.poll()
        poll.register(self._socket, select.POLLOUT)
        self._connection.wait_in_thread(poll)

    def interrupt(self) -> None:
        """Shut the socket down, so that a blocked `write` fails."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self._socket.close()

"""Buffer the output for one attached client, and read the client's stdin.

A slow client blocks the container's output once `MAX_QUEUED_BYTES` are queued, so that it loses
nothing. If the client reads nothing for `STALL_TIMEOUT_S`, further output goes to an unlinked spool
file instead. Beyond `MAX_SPOOL_BYTES`, the client is disconnected. The socket carries output
(framed, unless there is a terminal) in one direction, and raw stdin in the other.
"""

from __future__ import annotations

import _socket
import os
import time

from sampan.runtime.monitor.loop import HUNG, READ, WRITE, Loop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

MAX_QUEUED_BYTES = 1 << 20
MAX_SPOOL_BYTES = 256 << 20
STALL_TIMEOUT_S = 5.0
LINGER_S = 600.0  # how long a client may be idle after the container exits
CHUNK_BYTES = 1 << 16


class AttachedClient:
    """An attached client's socket. `streams` names the wanted outputs: 1, 2 or both."""

    def __init__(
        self,
        loop: Loop,
        sock: _socket.socket,
        *,
        streams: frozenset[int],
        spool_dir: str,
        on_change: Callable[[AttachedClient], None],
    ) -> None:
        self.streams = streams
        self.closed = False
        self.on_input: Callable[[bytes], None] | None = None
        self._loop = loop
        self._sock = sock
        self._spool_dir = spool_dir
        self._on_change = on_change
        self._queue: list[bytes] = []
        self._queued_bytes = 0
        self._spool_fd = -1
        self._spool_read = self._spool_written = 0
        self._last_progress_s = time.monotonic()
        self._timer = 0
        self._started = False
        self._finishing = False
        self._reading = False
        self._is_unwatched = False
        loop.watch(sock.fileno(), 0, self._on_ready)

    @property
    def holds_back(self) -> bool:
        """True if the process's output should wait for this client."""
        return not self.closed and self._queued_bytes > MAX_QUEUED_BYTES and self._spool_fd < 0

    def start(self) -> None:
        """Begin to send output; call it after the reply to the client's request."""
        self._started = True
        self._flush()

    def set_input_enabled(self, enabled: bool) -> None:
        """Start or stop reading stdin from this client."""
        self._reading = enabled and self.on_input is not None
        if self._is_unwatched and self._reading:
            self._is_unwatched = False
            self._loop.watch(self._sock.fileno(), READ, self._on_ready)
        self._update_events()

    def push(self, data: bytes) -> None:
        """Queue output for the client, and send as much as possible without blocking.

        Does nothing after `close`. A stalled client's output goes to the spool file, and a full
        queue starts the stall timer.
        """
        if self.closed:
            return
        if self._spool_fd >= 0:
            self._push_spool(data)
            return
        self._queue.append(data)
        self._queued_bytes += len(data)
        self._flush()
        if self.holds_back and not self._timer:
            self._timer = self._loop.call_later(STALL_TIMEOUT_S, self._check_stall)

    def finish(self) -> None:
        """Close the connection once all output is sent, or the client is idle for `LINGER_S`."""
        if not self.closed and not self._finishing:
            self._finishing = True
            self._loop.cancel(self._timer)
            self._timer = self._loop.call_later(LINGER_S, self._check_linger)
            self._flush()

    def close(self) -> None:
        """Close the socket, discard pending input and output, and call `on_change`. Idempotent."""
        if self.closed:
            return
        self.closed = True
        self._loop.cancel(self._timer)
        self._loop.forget(self._sock.fileno())
        self._discard_input()
        self._sock.close()
        if self._spool_fd >= 0:
            os.close(self._spool_fd)
        self._queue.clear()
        self._on_change(self)

    def _discard_input(self) -> None:
        """Drop pending input, since closing with it would reset the client too early."""
        try:
            self._sock.shutdown(_socket.SHUT_RD)
            while self._sock.recv(CHUNK_BYTES):
                continue
        except OSError:
            return

    def _on_ready(self, events: int) -> None:
        """Read stdin and send output as `events` allow; drop the output after a hangup.

        The hangup is ignored while stdin is still being read.
        """
        if events & READ:
            self._receive()
        if not self.closed and events & WRITE:
            self._flush()
        if not self.closed and events & HUNG and not self._reading:
            self._drop_output()

    def _receive(self) -> None:
        """Pass one chunk of stdin to `on_input`; EOF or an error ends the input."""
        try:
            data = self._sock.recv(CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if data and self.on_input is not None:
            self.on_input(data)
        else:
            self._end_input()

    def _drop_output(self) -> None:
        """Drop the output of a disconnected client, but keep reading the stdin that it sent.

        Closes the client if it has no stdin or is finishing. Calls `on_change`.
        """
        self.streams = frozenset()
        self._queue.clear()
        self._queued_bytes = 0
        if self.on_input is None or self._finishing:
            self.close()
        elif not self._reading and not self._is_unwatched:
            self._is_unwatched = True
            self._loop.forget(self._sock.fileno())
        self._on_change(self)

    def _end_input(self) -> None:
        """Stop reading stdin, and signal EOF to `on_input` with b""."""
        sink, self.on_input = self.on_input, None
        self._reading = False
        self._update_events()
        if sink is not None:
            sink(b"")

    def _update_events(self) -> None:
        """Poll the socket for reading while input is enabled, and for writing if output waits."""
        if not self.closed:
            events = READ if self._reading else 0
            if self._started and (self._queue or self._spool_written > self._spool_read):
                events |= WRITE
            self._loop.change(self._sock.fileno(), events)

    def _flush(self) -> None:
        """Send queued output without blocking; after `finish`, close once all is sent.

        Does nothing before `start`. A send error drops the output. Calls `on_change` when the
        client stops blocking output.
        """
        if not self._started or self.closed:
            return
        was_holding_back = self.holds_back
        try:
            self._send()
        except BlockingIOError:
            pass
        except OSError:
            self._drop_output()
            return
        if self._finishing and not self._queue and self._spool_fd < 0:
            self.close()
            return
        self._update_events()
        if was_holding_back and not self.holds_back:
            self._on_change(self)

    def _send(self) -> None:
        """Send the queue, then the spool file. Raises BlockingIOError when the socket is full."""
        while self._queue or self._refill():
            sent = self._sock.send(self._queue[0])
            self._last_progress_s = time.monotonic()
            self._queued_bytes -= sent
            if sent == len(self._queue[0]):
                self._queue.pop(0)
            else:
                self._queue[0] = self._queue[0][sent:]

    def _check_stall(self) -> None:
        """Spool further output to a file if the client has read nothing for `STALL_TIMEOUT_S`.

        Applies only while the client blocks output, and checks again later if it is too early.
        Calls `on_change`; closes the client if the file cannot be created.
        """
        self._timer = 0
        if not self.holds_back:
            return
        idle_s = time.monotonic() - self._last_progress_s
        if idle_s < STALL_TIMEOUT_S:
            self._timer = self._loop.call_later(STALL_TIMEOUT_S - idle_s, self._check_stall)
            return
        try:
            self._spool_fd = os.open(
                self._spool_dir, os.O_TMPFILE | os.O_RDWR | os.O_CLOEXEC, 0o600
            )
        except OSError:
            self.close()
            return
        self._on_change(self)

    def _check_linger(self) -> None:
        """Close the connection if the client has read nothing for `LINGER_S`; else check later."""
        idle_s = time.monotonic() - self._last_progress_s
        if idle_s < LINGER_S:
            self._timer = self._loop.call_later(LINGER_S - idle_s, self._check_linger)
        else:
            self.close()

    def _push_spool(self, data: bytes) -> None:
        """Append output to the spool file; disconnect the client if that fails or overflows."""
        try:
            written = os.pwrite(self._spool_fd, data, self._spool_written)
        except OSError:
            written = 0
        self._spool_written += written
        if written < len(data) or self._spool_written > MAX_SPOOL_BYTES:
            self.close()
            return
        self._update_events()

    def _refill(self) -> bool:
        """Queue the next chunk of the spool file; at its end, close it and return False."""
        if self._spool_fd < 0:
            return False
        data = os.pread(self._spool_fd, CHUNK_BYTES, self._spool_read)
        if not data:
            os.close(self._spool_fd)
            self._spool_fd = -1
            self._spool_read = self._spool_written = 0
            return False
        self._spool_read += len(data)
        self._queue.append(data)
        self._queued_bytes += len(data)
        return True

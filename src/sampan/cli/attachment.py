"""Attach the CLI's standard streams to a container over a hijacked connection.

The main thread reads output, because signals are handled there. A second thread sends input, so
either direction can block while the other continues. EOF on stdin half-closes the connection. The
session ends when the engine closes the connection or the user types the detach keys.
"""

from __future__ import annotations

import _thread
import os
import sys

from sampan.cli.streams import FrameWriter, write_all
from sampan.errors import SampanError
from sampan.lib.jsontext import decode

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from sampan.cli.terminal import DetachKeys
    from sampan.client.api import Client, Hijacked

STDIN_FD = 0
CHUNK_BYTES = 65536


class Detached(Exception):
    """The user typed the detach keys."""


class AttachSession:
    """One attached connection.

    `tty` means that the container has a terminal, and `stdin` that standard input is forwarded.
    `frames` splits the output into streams; by default a terminal's output isn't split.
    """

    def __init__(
        self,
        hijacked: Hijacked,
        *,
        tty: bool,
        stdin: bool,
        detach_keys: str = "",
        frames: FrameWriter | None = None,
    ) -> None:
        self._frames = frames or (None if tty else FrameWriter())
        self._stream = hijacked.stream
        self._buffered = hijacked.early
        self._tty = tty
        self._stdin = stdin
        self._detached = False
        self._detach_keys = detach_keys

    def run(self) -> None:
        """Copy input and output until the stream ends, then close the connection.

        An interactive terminal is in raw mode during the session. Raises Detached if the user types
        the detach keys, and Exit if the engine sends an error frame.
        """
        try:
            if self._stdin and self._tty and sys.stdin.isatty():
                from sampan.cli.terminal import RawMode

                with RawMode(STDIN_FD):
                    self._copy_streams()
            else:
                self._copy_streams()
        finally:
            self._stream.close()
        if self._detached:
            raise Detached

    def close(self) -> None:
        self._stream.close()

    def _copy_streams(self) -> None:
        """Copy the container's output to stdout and stderr until EOF, sending stdin in a thread."""
        if self._stdin:
            # Python before 3.11.6 can crash if it exits before a new thread has begun to run.
            started = _thread.allocate_lock()
            started.acquire()
            _thread.start_new_thread(self._send_input, (started.release,))
            started.acquire()
        data = self._buffered
        while True:
            if data:
                if self._frames is None:
                    write_all(1, data)
                else:
                    self._frames.feed(data)
            try:
                data = self._stream.recv(CHUNK_BYTES)
            except OSError:
                return
            if not data:
                return

    def _send_input(self, on_started: Callable[[], None]) -> None:
        """Forward stdin to the container until EOF or the detach keys are pressed.

        EOF half-closes the connection; the detach keys abort it. An OSError ends the copy silently.
        """
        on_started()
        keys = self._make_detach_keys()
        try:
            while data := os.read(STDIN_FD, CHUNK_BYTES):
                if keys is not None:
                    data, self._detached = keys.filter(data)
                if data:
                    self._stream.sendall(data)
                if self._detached:
                    self._stream.abort()
                    return
        except OSError:
            return  # the connection is closed, or stdin is unreadable
        self._stream.shutdown_write()

    def _make_detach_keys(self) -> DetachKeys | None:
        """Return the detach key filter if both container and stdin are terminals, else None."""
        if not (self._tty and sys.stdin.isatty()):
            return None
        from sampan.cli.terminal import DEFAULT_DETACH_KEYS, DetachKeys, parse_detach_keys

        return DetachKeys(parse_detach_keys(self._detach_keys or DEFAULT_DETACH_KEYS))


def attach_and_wait(
    client: Client,
    container: str,
    streams: Collection[str],
    start: Callable[[ExitWait], object],
    *,
    tty: bool,
    signals: bool,
    auto_remove: bool = False,
    exit_wait: ExitWait | None = None,
    detach_keys: str = "",
    redraw: bool = False,
) -> int:
    """Attach to the container's `streams`, call `start`, and return the container's exit status.

    `start` starts the container or checks that it is running. It is called after all setup, so no
    output, signal or early exit is missed. `signals` enables signal forwarding, `auto_remove` means
    that the container is removed automatically, `exit_wait` is an existing wait request, and
    `redraw` makes a terminal program redraw its screen. Raises Detached, and any error from
    `start`.
    """
    if signals:
        from sampan.cli.signals import forward_signals

        forward_signals(client, container)
    session = None
    if streams:
        query = [("detachKeys", detach_keys)] if detach_keys else []
        query += [(name, "1") for name in (*sorted(streams), "stream")]
        hijacked = client.hijack(f"/containers/{container}/attach", query)
        session = AttachSession(
            hijacked, tty=tty, stdin="stdin" in streams, detach_keys=detach_keys
        )
    exit_wait = exit_wait or ExitWait(client, container, auto_remove=auto_remove)
    try:
        start(exit_wait)
        if session is not None:
            if tty and sys.stdout.isatty():
                from sampan.cli.signals import monitor_tty_size

                monitor_tty_size(client, f"/containers/{container}/resize", redraw=redraw)
            session.run()
        return exit_wait.wait()
    finally:
        exit_wait.close()
        if session is not None:
            session.close()


class ExitWait:
    """A `/wait` request whose response header has arrived, so that no later exit is missed.

    `condition` is "next-exit", or "" for a container that may already have exited; `auto_remove`
    waits for the removal instead.
    """

    def __init__(
        self,
        client: Client,
        container: str,
        *,
        auto_remove: bool = False,
        condition: str = "next-exit",
    ) -> None:
        condition = "removed" if auto_remove else condition
        query = [("condition", condition)] if condition else []
        self._response = client.call("POST", f"/containers/{container}/wait", query=query)

    def close(self) -> None:
        self._response.close()

    def wait(self) -> int:
        """Wait for the container and return its exit status. Raises SampanError on failure."""
        body = decode(self._response.read())
        failure = (body.get("Error") or {}).get("Message")
        if failure:
            raise SampanError(f"Error waiting for container: {failure}")
        return int(body["StatusCode"])

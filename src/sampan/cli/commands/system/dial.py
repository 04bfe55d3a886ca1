"""`system dial-stdio`: proxy stdin and stdout to the engine's API socket.

A remote client runs this command over SSH. EOF on stdin is forwarded, and the command exits when
the engine closes the connection.
"""

from __future__ import annotations

import _thread
import os

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.streams import write_all
from sampan.client.transport import dial
from sampan.lib.text.flags import Flags

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.client.exchange import SocketStream

CHUNK_BYTES = 65536


def _send_input(stream: SocketStream) -> None:
    """Copy stdin to the stream, then close its sending side. An OSError ends the copy silently."""
    try:
        while data := os.read(0, CHUNK_BYTES):
            stream.sendall(data)
    except OSError:
        return  # the engine disconnected, which the reader also detects
    stream.shutdown_write()


def run_system_dial_stdio(context: Context, _flags: Flags, _arguments: list[str]) -> int:
    """Relay stdin and stdout to the engine until it closes; return 1 on an I/O error, else 0."""
    stream = dial(context.get_endpoint())
    _thread.start_new_thread(_send_input, (stream,))
    try:
        while data := stream.recv(CHUNK_BYTES):
            write_all(1, data)
    except OSError:
        return 1
    finally:
        stream.close()
    return 0


DIAL = Command(run_system_dial_stdio, "")

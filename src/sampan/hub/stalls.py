"""Disconnect clients that neither read nor send for `STALL_TIMEOUT_S`.

The kernel counts the bytes of each TCP connection, so no handler has to report progress, and a
client that is merely slow is never disconnected. Neither is a client that waits for the hub: its
request has arrived completely and it has received all of the response so far.
"""

import asyncio
import fcntl
import logging
import socket
import struct
import termios
import time
from contextlib import suppress
from functools import partial

from aiohttp import web

from sampan.lib.concurrency.tasks import run_periodically
from sampan.lib.log import fields

log = logging.getLogger(__name__)

STALL_TIMEOUT_S = 600.0
POLL_INTERVAL_S = 15.0
_TCP_INFO = struct.Struct("120xQQ")  # linux/tcp.h: tcpi_bytes_acked, tcpi_bytes_received


def count_unsent(transport: asyncio.BaseTransport) -> int:
    """Return the bytes in the socket's send buffer that the client hasn't acknowledged.

    Raises OSError or ValueError if the socket is closed.
    """
    packed = fcntl.ioctl(transport.get_extra_info("socket"), termios.TIOCOUTQ, bytes(4))
    return int(struct.unpack("i", packed)[0])


async def watch_stalls(server: web.Server) -> None:
    """Disconnect the server's stalled clients until cancelled."""
    check = partial(_disconnect_stalled, server, {})
    await run_periodically(
        check, interval_s=POLL_INTERVAL_S, error_message="stalled clients not disconnected"
    )


async def _disconnect_stalled(
    server: web.Server, progress: dict[object, tuple[int, float]]
) -> None:
    """Log and disconnect stalled clients, and update `progress` in place.

    It maps each open connection that is not waiting for the hub to its byte count and last-progress
    time.
    """
    previous = progress.copy()
    now = time.monotonic()
    progress.clear()
    for connection in server.connections:
        if (transport := connection.transport) is None or transport.is_closing():
            continue
        try:
            request = connection._current_request  # noqa: SLF001 - aiohttp has no public name for it
        except AttributeError:  # a client that waits for the hub would count as stalled
            continue
        peer = transport.get_extra_info("socket")
        with suppress(OSError):  # the client has just disconnected
            if request is not None and request.content.is_eof() and not count_unsent(transport):
                continue
            counts = peer.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
            total_bytes = sum(_TCP_INFO.unpack(counts))
            previous_bytes, since_s = previous.get(connection, (total_bytes, now))
            progress[connection] = (total_bytes, since_s if total_bytes == previous_bytes else now)
            if total_bytes == previous_bytes and now - since_s > STALL_TIMEOUT_S:
                path = request.path if request is not None else ""
                address = peer.getpeername()
                log.warning(fields("stalled client disconnected", remote=address[0], path=path))
                peer.shutdown(socket.SHUT_RDWR)  # unlike abort(), this also ends a sendfile

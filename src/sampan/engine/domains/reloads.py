"""Reload Caddy without dropping requests.

A reload stops Caddy's old server, which drops each HTTP/1.1 connection whose request it hasn't read
yet: new connections and idle keep-alive connections. These steps drain them first:

    1. new connections wait in the kernel (`linux/net/reuseport.py`)
    2. while the symlink `reloading` exists, each response closes its keep-alive connection
    3. the reload begins when the old connections are closed or idle
    4. the waiting connections move to the new server

Steps 1 and 2 end automatically if the daemon is killed. All functions block.
"""

import logging
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from sampan.engine.domains.targets import WEB_PORTS
from sampan.engine.domains.upstreams import RELOADING_LINK, link_to_process
from sampan.lib.log import fields
from sampan.linux.net.reuseport import ensure_migration, open_holding_socket
from sampan.linux.net.tcpdiag import TcpListener, list_established, list_listeners

log = logging.getLogger(__name__)

_IDLE_THRESHOLD_S = 1.0  # longer than the gap between two steps of a client's handshake
_DRAIN_TIMEOUT_S = 2.0  # downloads, WebSockets and HTTP/2 outlast this without loss
_CLOSE_TIMEOUT_S = 1.0  # for the old server's listeners, which close just after the reload
_MAX_HOLD_S = 10.0  # so that a hung reload doesn't block clients
_POLL_INTERVAL_S = 0.02

_Peer = tuple[int, str, int]  # the local port, and the client's address and port


@contextmanager
def holding_connections(directory: Path, uid: int) -> Iterator[None]:
    """Hold new connections during a Caddy reload, after draining the existing ones.

    The hold ends after `_MAX_HOLD_S` at the latest. After the block, waits briefly for the old
    listeners of `uid` to close. If the kernel doesn't support this, the reload proceeds anyway.
    """
    with ExitStack() as holders:
        old_listeners: set[TcpListener] = set()
        try:
            if ensure_migration():
                old_listeners = _list_listeners(uid)
            for listener in old_listeners:
                holders.enter_context(open_holding_socket(listener))
            if old_listeners:
                _drain_connections(directory)
        except OSError as error:
            log.warning(fields("caddy.visitors_not_held", why=error))
        timer = threading.Timer(_MAX_HOLD_S, holders.close)
        timer.start()
        try:
            yield
            _wait_until(
                lambda: not old_listeners or old_listeners.isdisjoint(_list_listeners(uid)),
                _CLOSE_TIMEOUT_S,
            )
        finally:
            timer.cancel()
            timer.join()
            (directory / RELOADING_LINK).unlink(missing_ok=True)


def _drain_connections(directory: Path) -> None:
    """Make Caddy close keep-alive connections; wait until the current ones close or go idle.

    Gives up after `_DRAIN_TIMEOUT_S`. The caller removes the `reloading` symlink.
    """
    existing = _read_idle_times_s()
    link_to_process(directory, RELOADING_LINK, os.getpid())

    def is_drained() -> bool:
        return all(
            idle_s > _IDLE_THRESHOLD_S
            for peer, idle_s in _read_idle_times_s().items()
            if peer in existing
        )

    _wait_until(is_drained, _DRAIN_TIMEOUT_S)


def _read_idle_times_s() -> dict[_Peer, float]:
    """Return how long each client connection has been idle."""
    return {
        (port, str(connection.remote), connection.remote_port): connection.idle_s
        for port in WEB_PORTS
        for connection in list_established(local_port=port, include_transitional=True)
    }


def _list_listeners(uid: int) -> set[TcpListener]:
    """Return the TCP listeners on the web ports that belong to the user `uid`."""
    listeners: set[TcpListener] = set()
    for port in WEB_PORTS:
        listeners.update(listener for listener in list_listeners(port) if listener.uid == uid)
    return listeners


def _wait_until(condition: Callable[[], bool], timeout_s: float) -> None:
    """Poll until `condition` holds or the timeout has passed, which is not an error."""
    deadline = time.monotonic() + timeout_s
    while not condition() and time.monotonic() < deadline:
        time.sleep(_POLL_INTERVAL_S)

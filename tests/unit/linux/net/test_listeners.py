import os
import socket

import pytest

from sampan.linux.net import listeners
from sampan.linux.net.listeners import ListeningSocket, list_tcp_listeners


@pytest.mark.parametrize("has_sock_diag", [True, False])
@pytest.mark.parametrize(
    ("family", "address"), [(socket.AF_INET, "127.0.0.1"), (socket.AF_INET6, "::1")]
)
def test_a_listener_is_listed_without_its_connections(family, address, has_sock_diag, monkeypatch):
    if not has_sock_diag:
        monkeypatch.setattr(listeners, "list_listeners", list)
    with socket.create_server((address, 0), family=family) as server:
        port = server.getsockname()[1]
        with socket.create_connection((address, port)) as client:
            inodes = [os.fstat(connection.fileno()).st_ino for connection in (server, client)]
            matching = [
                listener for listener in list_tcp_listeners(os.getpid()) if listener.inode in inodes
            ]
    assert matching == [ListeningSocket(port, inodes[0], is_loopback=True)]


def test_an_exited_process_has_no_listeners():
    assert list_tcp_listeners(1 << 30) == []

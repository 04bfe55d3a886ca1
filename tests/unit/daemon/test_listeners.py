"""Sockets: who may use them, stale files, taken addresses."""

import os
import socket
import stat

import pytest

from sampan.daemon.listeners import open_listeners
from sampan.errors import InvalidArgument, Unavailable


@pytest.fixture
def path(tmp_path):
    return tmp_path / "s.sock"


def test_unix_socket_has_mode_0660_and_is_removed_on_close(tmp_path):
    path = tmp_path / "deep" / "s.sock"
    listeners = open_listeners((f"unix://{path}",), "")
    assert stat.S_IMODE(path.stat().st_mode) == 0o660
    assert path.stat().st_uid == os.geteuid()
    listeners.close()
    assert not path.exists()


def test_stale_socket_file_is_replaced(path):
    with socket.socket(socket.AF_UNIX) as dead:
        dead.bind(str(path))
    listeners = open_listeners((f"unix://{path}",), "")
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(str(path))
    listeners.close()


def test_a_socket_with_a_live_listener_is_not_replaced(path):
    first = open_listeners((f"unix://{path}",), "")
    with pytest.raises(Exception, match="is in use by another process"):
        open_listeners((f"unix://{path}",), "")
    assert path.exists()
    first.close()


def test_a_directory_at_the_socket_path_is_reported(tmp_path):
    with pytest.raises(Unavailable, match="is a directory"):
        open_listeners((f"unix://{tmp_path}",), "")


def test_an_unknown_group_is_refused_without_leftovers(path):
    with pytest.raises(InvalidArgument, match="group nosuchgroup not found"):
        open_listeners((f"unix://{path}",), "nosuchgroup")
    assert not path.exists()


def test_numeric_group_owns_the_socket(path):
    listeners = open_listeners((f"unix://{path}",), "12345")
    assert path.stat().st_gid == 12345
    listeners.close()


def test_a_tcp_port_in_use_closes_the_other_listeners(path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(Unavailable, match="bind"):
            open_listeners((f"unix://{path}", f"tcp://127.0.0.1:{port}"), "")
    assert not path.exists()


def test_activation_without_sockets_is_an_error(monkeypatch):
    monkeypatch.delenv("LISTEN_FDS", raising=False)
    with pytest.raises(Unavailable, match="no sockets found via socket activation"):
        open_listeners(("fd://",), "")

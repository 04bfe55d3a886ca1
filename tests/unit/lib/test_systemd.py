"""Telling systemd, and doing without it."""

import socket

import pytest

from sampan.lib.systemd import notify


@pytest.mark.parametrize(("bound", "named"), [("", ""), ("\0", "@")], ids=["file", "abstract"])
def test_the_state_reaches_the_socket(tmp_path, monkeypatch, bound, named):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(f"{bound}{tmp_path}/s")
        monkeypatch.setenv("NOTIFY_SOCKET", f"{named}{tmp_path}/s")
        notify("READY=1")
        assert listener.recv(100) == b"READY=1"


def test_a_missing_notify_socket_is_not_an_error(tmp_path, monkeypatch, caplog):
    monkeypatch.delenv("NOTIFY_SOCKET", raising=False)
    notify("READY=1")
    assert not caplog.records
    monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "nosuch"))
    notify("READY=1")
    assert "systemd not told" in caplog.text

"""`ssh://` addresses, and a connection that is a program's input and output."""

import os
from pathlib import Path

import pytest

from sampan.client.errors import BadHost, ConnectFailed
from sampan.client.ssh import SshStream, parse_address
from sampan.client.ssh_tunnel import SshTunnel
from sampan.client.transport import EngineAddress


def test_the_address_becomes_ssh_arguments():
    words, socket = parse_address("ssh://mate@ship:2222/run/x y.sock")
    assert words[-6:] == ("-l", "mate", "-p", "2222", "--", "ship")
    assert socket == "/run/x y.sock"
    assert parse_address("ssh://[::1]:22")[0][-1] == "::1"
    assert EngineAddress("ssh://ship").http_host == "docker"


@pytest.mark.parametrize(
    "address", ["ssh://", "ssh://-oProxyCommand=x", "ssh://-l@ship", "ssh://a:b@c", "ssh://a:b"]
)
def test_an_invalid_address_never_reaches_ssh(address):
    with pytest.raises(BadHost):
        parse_address(address)


def test_the_end_of_our_input_leaves_the_other_direction_open():
    stream = SshStream("ssh://x", ("sh", "-c", "cat; echo end"))
    stream.sendall(b"word ")
    stream.shutdown_write()
    assert b"".join(iter(lambda: stream.recv(100), b"")) == b"word end\n"
    stream.close()


def test_a_failing_or_missing_ssh_program_is_reported():
    stream = SshStream("ssh://x", ("sh", "-c", "exit 255"))
    with pytest.raises(ConnectFailed, match="ssh://x: ssh exited with status 255"):
        stream.recv(10)
    stream.close()
    with pytest.raises(ConnectFailed, match="ssh: No such file"):
        SshStream("ssh://x", ("/nonexistent/ssh",))


def test_closing_a_stream_kills_an_ssh_that_misses_sigterm():
    stream = SshStream("ssh://x", ("sh", "-c", "trap '' TERM; echo $$; exec sleep 1000"))
    pid = int(stream.recv(100))
    stream.close()
    assert not Path(f"/proc/{pid}").exists()


def test_closing_a_tunnel_kills_an_ssh_that_misses_sigterm(tmp_path, monkeypatch):
    ssh = tmp_path / "ssh"
    ssh.write_text(
        "#!/bin/sh\n"
        '[ "$1" = -F ] && exit 1\n'  # a control command
        f"trap '' TERM; echo $$ >{tmp_path}/pid; echo engine at tcp://far; exec sleep 1000\n"
    )
    ssh.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    tunnel = SshTunnel("ssh://x", ("x",), "")
    assert not tunnel.forward()
    tunnel.close()
    pid = int((tmp_path / "pid").read_text())
    assert not Path(f"/proc/{pid}").exists()

"""`ssh://` addresses, and a connection that is a program's input and output."""

import pytest

from sampan.client.errors import BadHost, ConnectFailed
from sampan.client.ssh import SshStream, parse_address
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

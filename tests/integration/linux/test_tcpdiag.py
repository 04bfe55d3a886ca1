"""Connections seen and ended through sock_diag."""

import socket

import pytest

from integration.harness import eventually
from sampan.linux.net import rtmessages, tcpdiag
from sampan.linux.net.netlink import Netlink


@pytest.fixture
def client(inside):
    """A socket that is connected to port 80."""
    address = ("127.0.0.1", 80)
    with socket.create_server(address), socket.create_connection(address) as made:
        yield made


def test_a_connection_is_found_from_both_sides_and_closed(client):
    (near,) = tcpdiag.list_established(remote_port=80)
    (far,) = tcpdiag.list_established(local_port=80)
    assert near.local_port == far.remote_port == client.getsockname()[1]
    assert (str(near.remote), near.retransmissions) == ("127.0.0.1", 0)
    tcpdiag.abort(near)
    with pytest.raises(ConnectionError):
        client.recv(1)
    tcpdiag.abort(near)  # has gone: no failure
    assert tcpdiag.list_established(remote_port=80) == []


def test_data_that_nobody_acknowledges_is_counted(client):
    with Netlink() as netlink:
        netlink.execute(rtmessages.set_up(netlink.get_link("lo").index, up=False))
    client.send(b"anybody there?")
    eventually(lambda: tcpdiag.list_established(remote_port=80)[0].retransmissions >= 2)

from ipaddress import ip_address

from sampan.linux.net.tcpdiag import TcpConnection
from sampan.swarm.etcd.members import EtcdMember
from sampan.swarm.etcd.silent_peers import (
    MAX_RETRANSMISSIONS,
    list_dead_connections,
    list_peer_addresses,
)

OWN_PORT = 7946


def _connection(remote, *, local_port=40000, remote_port=7946, repeats=MAX_RETRANSMISSIONS):
    ports = {"local_port": local_port, "remote_port": remote_port}
    return TcpConnection(
        remote=ip_address(remote), retransmissions=repeats, family=2, id=b"", **ports
    )


def test_peers_are_the_members_addresses():
    urls = ("https://10.0.0.2:7946", "https://[fd00::2]:9000", "https://name.example:7946", "")
    members = [EtcdMember(id="1", name="", peer_url=url, is_learner=False) for url in urls]
    assert list_peer_addresses(members) == {("10.0.0.2", 7946), ("fd00::2", 9000)}


def test_only_unresponsive_connections_to_members_are_selected():
    known = frozenset({("10.0.0.2", 7946)})
    outgoing = _connection("10.0.0.2")
    incoming = _connection("10.0.0.2", local_port=OWN_PORT, remote_port=50000)
    others = [
        _connection("10.0.0.2", repeats=MAX_RETRANSMISSIONS - 1),
        _connection("10.0.0.2", remote_port=22),
        _connection("10.0.0.9"),
        _connection("10.0.0.9", local_port=OWN_PORT, remote_port=50000),
    ]
    assert list_dead_connections([outgoing, incoming, *others], OWN_PORT, known) == [
        outgoing,
        incoming,
    ]

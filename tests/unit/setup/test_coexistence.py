import socket
from ipaddress import ip_network

import pytest

from sampan.network.model import DEFAULT_ADDRESS_POOLS
from sampan.setup import coexistence
from sampan.setup.findings import FindingStatus


def test_a_socket_is_live_while_a_process_listens(tmp_path):
    path = tmp_path / "s"
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(path))
        assert not coexistence.is_listening(path)
        server.listen()
        assert coexistence.is_listening(path)
    assert not coexistence.is_listening(path)


def test_other_engines_are_known_by_socket_or_bridge(tmp_path, monkeypatch):
    monkeypatch.setattr(coexistence, "_SOCKETS", {"dockerd": tmp_path / "docker.sock"})
    assert coexistence.find_engines(tmp_path) == []
    (tmp_path / "docker0").touch()
    assert coexistence.find_engines(tmp_path) == ["dockerd (its bridge docker0)"]
    with socket.socket(socket.AF_UNIX) as server:
        server.bind(str(tmp_path / "docker.sock"))
        server.listen()
        assert coexistence.find_engines(tmp_path) == ["dockerd"]
        (tmp_path / "docker0").unlink()
        (tmp_path / "docker.sock").rename(tmp_path / "sampan.sock")
        (tmp_path / "docker.sock").symlink_to("sampan.sock")
        assert coexistence.find_engines(tmp_path) == [], "this engine has taken dockerd's place"


def test_subnets_avoid_host_routes():
    finding = coexistence.check_subnets([ip_network("172.17.0.0/16")], has_subnet=False)
    assert (finding.status, finding.found) == (FindingStatus.OK, "free range in 172.18.0.0/16")


@pytest.mark.parametrize(
    ("ours", "status"), [(False, FindingStatus.MISSING), (True, FindingStatus.OK)]
)
def test_without_a_free_subnet_no_engine_starts(ours, status):
    everything = [ip_network(base) for base, _ in DEFAULT_ADDRESS_POOLS]
    finding = coexistence.check_subnets(everything, has_subnet=ours)
    assert finding.status is status
    assert ours or "--bip" in finding.fix

import pytest
from msgspec.structs import replace

from sampan.engine.containers.create.validate import NoHostGateway
from sampan.engine.containers.record import NetworkMembership
from sampan.engine.containers.spec import etc_files
from sampan.engine.containers.spec.etc_files import EtcFiles, EtcFilesInput
from sampan.network.model import DnsDefaults, SandboxEndpoint
from sampan.wire.containers import EndpointSettings, HostSettings
from unit.engine.containers.samples import container

RESOLV_CONF = "# as it is\nnameserver 127.0.0.53\nsearch a b\noptions edns0\n"
NO_FACTS = EtcFilesInput()


@pytest.fixture
def written(tmp_path, paths, monkeypatch):
    resolv_conf = tmp_path / "host"
    resolv_conf.write_text(RESOLV_CONF)
    monkeypatch.setattr(etc_files, "HOST_RESOLV_CONF", resolv_conf)

    def write(host, facts=NO_FACTS, **daemon):
        record = container(host=host)
        paths.resolv_conf(record.id).parent.mkdir(parents=True)
        EtcFiles(paths=paths, **daemon).write(record, facts)
        return paths.resolv_conf(record.id).read_text(), paths.hosts(record.id).read_text()

    return write


def test_host_network_has_the_hosts_resolv_conf_as_it_is(written):
    assert written(HostSettings(NetworkMode="host"))[0] == RESOLV_CONF


def test_requested_dns_settings_replace_their_part_of_resolv_conf(written):
    text, _ = written(HostSettings(NetworkMode="host", DnsSearch=["c"]))
    assert text == "nameserver 127.0.0.53\nsearch c\noptions edns0\n"


def test_daemon_name_servers_apply_to_containers_without_their_own(written, monkeypatch):
    monkeypatch.setattr(etc_files, "read_host_resolv_conf", lambda: RESOLV_CONF)
    names = DnsDefaults(("9.9.9.9",), ("corp.test",), ("ndots:2",))
    for asked, server in ((None, "9.9.9.9"), (["1.1.1.1"], "1.1.1.1")):
        text, _ = written(HostSettings(NetworkMode="bridge", Dns=asked), names=names)
        assert text == f"nameserver {server}\nsearch corp.test\noptions ndots:2\n"


def test_host_gateway_stands_for_the_address_of_the_bridge(written):
    host = HostSettings(NetworkMode="bridge", ExtraHosts=["x:host-gateway", "y:10.0.0.9"])
    _, hosts = written(host, EtcFilesInput(host_gateways=("10.0.0.1", "fd00::1")))
    assert "10.0.0.1\tx\nfd00::1\tx\n10.0.0.9\ty\n" in hosts
    with pytest.raises(NoHostGateway):
        written(host)


def connected(record, *names):
    networks = {}
    for number, name in enumerate(names, start=1):
        end = SandboxEndpoint(name, name, name, ipv4=f"10.0.0.{number}", dns_names=("c",))
        networks[name] = NetworkMembership(name, EndpointSettings(), end)
    return replace(record, networks=networks)


def test_a_running_container_keeps_what_it_wrote_when_its_networks_change(paths, monkeypatch):
    monkeypatch.setattr(etc_files, "HOST_RESOLV_CONF", paths.data_root / "none")
    monkeypatch.setattr(etc_files, "read_host_resolv_conf", lambda: "nameserver 9.9.9.9\n")
    record = container(host=HostSettings(NetworkMode="bridge"))
    hosts = paths.hosts(record.id)
    resolv_conf = paths.resolv_conf(record.id)
    hosts.parent.mkdir(parents=True)
    etc = EtcFiles(paths=paths)
    etc.write(record, NO_FACTS)
    before = hosts.read_text()
    inode = hosts.stat().st_ino
    hosts.write_text(before + "1.2.3.4 mine")
    resolv_conf.write_text(resolv_conf.read_text() + "search x\n")
    first = connected(record, "a")
    both = connected(record, "a", "b")
    etc.handle_network_change(record, first)
    etc.handle_network_change(first, both)
    name = record.config.Hostname
    own = f"1.2.3.4 mine\n10.0.0.1\t{name}\n10.0.0.2\t{name}\n"
    assert hosts.read_text() == before + own
    assert resolv_conf.read_text() == "nameserver 127.0.0.11\nsearch x\noptions ndots:0\n"
    etc.handle_network_change(both, first)
    etc.handle_network_change(first, record)
    assert hosts.read_text() == before + "1.2.3.4 mine\n"
    assert hosts.stat().st_ino == inode
    hosts.write_bytes(b"x" * (2 << 20))  # filled by the container: left as it is
    etc.handle_network_change(record, first)
    assert hosts.stat().st_size == 2 << 20


def test_name_servers_set_by_the_container_are_retained(paths):
    record = container(host=HostSettings(NetworkMode="bridge", Dns=["9.9.9.9"]))
    resolv_conf = paths.resolv_conf(record.id)
    resolv_conf.parent.mkdir(parents=True)
    etc = EtcFiles(paths=paths)
    etc.write(record, NO_FACTS)
    resolv_conf.write_text("nameserver 8.8.8.8\n")
    etc.handle_network_change(record, connected(record, "a"))
    assert resolv_conf.read_text() == "nameserver 8.8.8.8\n"

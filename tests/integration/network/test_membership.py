"""Which networks a container is in, whichever way it came there."""

import pytest

from integration.harness import BUSYBOX

pytestmark = pytest.mark.usefixtures("no_networks_left")


def networks_of(engine, name):
    return engine.inspect(name)["NetworkSettings"]["Networks"]


def test_a_container_joins_only_the_specified_networks(engine):
    """Some programs say no more than the networks."""
    engine.docker("network", "create", "net")
    for mode in ("", "default", "bridge"):
        body = {
            "Image": BUSYBOX,
            "Cmd": ["ls", "/sys/class/net"],
            "HostConfig": {"NetworkMode": mode},
            "NetworkingConfig": {"EndpointsConfig": {"net": {}}},
        }
        made = engine.call("POST", "/v1.41/containers/create", body)["Id"]
        assert engine.docker("start", "-a", made).stdout.split() == ["eth0", "lo"]
        assert list(networks_of(engine, made)) == ["net"]


def test_a_stopped_container_leaves_a_network_that_is_gone(engine):
    engine.docker("network", "create", "gone")
    engine.docker("run", "--name", "box", "--network", "gone", BUSYBOX, "true")
    engine.docker("network", "rm", "gone")
    assert engine.docker("start", "box", check=False).returncode
    engine.docker("network", "disconnect", "gone", "box")
    engine.docker("network", "connect", "bridge", "box")
    engine.docker("start", "box")
    assert list(networks_of(engine, "box")) == ["bridge"]


def test_a_container_cannot_share_its_own_network(engine):
    arguments = ("run", "--name", "box", "--network", "container:box", BUSYBOX, "true")
    assert "cannot join own network namespace" in engine.docker(*arguments, check=False).stderr


def test_errors_contain_the_text_that_tools_match_on(engine):
    engine.docker("network", "create", "net")
    engine.docker("create", "--name", "box", BUSYBOX, "sleep", "60")

    def refused(*arguments):
        return engine.docker("network", *arguments, check=False).stderr

    assert "is not connected to the network net" in refused("disconnect", "net", "box")
    engine.docker("start", "box")
    assert "is not connected to network net" in refused("disconnect", "net", "box")
    assert "cannot connect container to host network" in refused("connect", "host", "box")


def test_disconnect_succeeds_when_no_other_network_can_take_over(engine):
    for name in ("out", "dead"):
        engine.docker("network", "create", name)
    networks = ("--network", "name=out,gw-priority=1", "--network", "dead")
    engine.start_idle("box", "--cap-add", "NET_ADMIN", *networks)
    address = networks_of(engine, "box")["dead"]["IPAddress"]
    script = f"ip link set $(ip -o addr | grep {address}/ | cut -d' ' -f2) down"
    engine.docker("exec", "box", "sh", "-c", script)
    engine.docker("network", "disconnect", "out", "box")
    engine.docker("network", "connect", "out", "box")
    assert sorted(networks_of(engine, "box")) == ["dead", "out"]


@pytest.mark.parametrize("network", ["host", "none"])
def test_a_mac_address_needs_an_interface(engine, network):
    arguments = ("--rm", "--network", network, "--mac-address", "02:00:00:00:00:01")
    refused = engine.docker("run", *arguments, BUSYBOX, "true", check=False)
    assert "conflicting options: mac-address and the network mode" in refused.stderr


def test_old_clients_find_the_short_id_among_the_aliases(engine):
    engine.docker("network", "create", "net")
    created = engine.docker("create", "--network", "net", "--network-alias", "www", BUSYBOX, "true")
    identifier = created.stdout.strip()
    for version, aliases in (("1.44", ["www", identifier[:12]]), ("1.45", ["www"])):
        container = engine.call("GET", f"/v{version}/containers/{identifier}/json")
        assert container["NetworkSettings"]["Networks"]["net"]["Aliases"] == aliases
        assert "ImageManifestDescriptor" not in container

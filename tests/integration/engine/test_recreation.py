"""Containers that a panel makes anew from their `inspect`, as Portainer and Watchtower do."""

import pytest

from integration.harness import BUSYBOX


@pytest.fixture
def network(engine):
    engine.docker("network", "create", "--subnet", "10.231.77.0/24", "panel")
    yield "panel"
    engine.remove_containers()
    engine.docker("network", "rm", "panel")


def read_endpoint(engine, name):
    return engine.inspect(name)["NetworkSettings"]["Networks"]["panel"]


@pytest.mark.parametrize("way", ["create", "connect"])
def test_a_reported_mac_address_is_not_treated_as_requested(engine, network, way):
    engine.start_idle("old", "--network", network)
    seen = read_endpoint(engine, "old")
    body = {"Image": BUSYBOX, "Cmd": ["sleep", "600"]}
    if way == "create":
        body["NetworkingConfig"] = {"EndpointsConfig": {network: seen}}
    engine.call("POST", "/containers/create?name=new", body)
    if way == "connect":
        engine.call("POST", "/networks/panel/connect", {"Container": "new", "EndpointConfig": seen})
    assert not read_endpoint(engine, "new")["MacAddress"]


@pytest.mark.parametrize("first", ["copy", "other"])
def test_a_copied_mac_address_is_never_shared(engine, network, first):
    engine.start_idle("other", "--network", network)
    seen = read_endpoint(engine, "other")
    flags = ("--network", network, "--mac-address", seen["MacAddress"])
    if first == "copy":
        engine.docker("rm", "-f", "other")
        engine.start_idle("copy", *flags, "--ip", seen["IPAddress"] + "0")
        engine.start_idle("other", "--network", network, "--ip", seen["IPAddress"])
    else:
        engine.start_idle("copy", *flags)
    assert read_endpoint(engine, first)["MacAddress"] == seen["MacAddress"]
    assert len({read_endpoint(engine, name)["MacAddress"] for name in ("copy", "other")}) == 2
    engine.docker("exec", "other", "ping", "-c1", "copy")


def test_an_explicit_mac_address_is_assigned_only_once(engine, network):
    flags = ("--network", network, "--mac-address", "92:d0:c6:0a:29:33")
    engine.start_idle("holder", *flags)
    assert "holder has the MAC address" in engine.run_script("true", *flags, check=False).stderr

"""Options of networks and endpoints: each has the effect that Docker's manual promises."""

import pytest

from integration.harness import BUSYBOX

pytestmark = pytest.mark.usefixtures("no_networks_left")
PREFIX = "com.docker.network"


def run(engine, network, *command):
    return engine.docker("run", "--rm", "--network", network, BUSYBOX, *command).stdout


def test_settings_and_link_local_addresses_of_an_interface(engine):
    engine.docker("network", "create", "net")
    setting = f"driver-opt={PREFIX}.endpoint.sysctls=net.ipv4.conf.IFNAME"
    path = "/proc/sys/net/ipv4/conf/eth0/log_martians"
    assert run(engine, f"name=net,{setting}.log_martians=1", "cat", path) == "1\n"
    shown = run(engine, "name=net,link-local-ip=169.254.7.7", "ip", "addr", "show", "eth0")
    assert "169.254.7.7/16" in shown
    for wrong, said in (("nosuch=1", "is not a sysctl file"), ("forwarding=x", "unable to write")):
        arguments = ("--rm", "--network", f"name=net,{setting}.{wrong}", BUSYBOX, "true")
        assert said in engine.docker("run", *arguments, check=False).stderr


def test_a_link_of_two_containers_needs_no_address_of_the_host(engine):
    option = f"{PREFIX}.bridge.inhibit_ipv4=true"
    engine.docker(
        *("network", "create", "--internal", "--subnet", "10.217.0.0/31", "-o", option, "pair")
    )
    engine.docker("run", "-d", "--name", "one", "--network", "pair", BUSYBOX, "sleep", "60")
    assert "1 packets received" in run(engine, "pair", "ping", "-c1", "one")


def test_a_network_made_from_a_configuration(engine):
    engine.docker("network", "create", "--config-only", "--subnet", "10.217.0.0/24", "base")
    engine.docker("network", "create", "--config-from", "base", "net")
    assert "10.217.0.2/24" in run(engine, "net", "ip", "addr")
    refused = engine.docker("network", "rm", "base", check=False)
    assert 'configuration network "base" is in use' in refused.stderr
    engine.docker("network", "rm", "net", "base")


def test_ipv6_switched_off_in_the_container(engine):
    engine.docker("network", "create", "--ipv6", "--subnet", "fd00:217::/64", "six")
    off = ("--sysctl", "net.ipv6.conf.all.disable_ipv6=1")
    arguments = ("--name", "four", "--network", "six", *off, BUSYBOX, "cat", "/etc/hosts")
    assert ":" not in engine.docker("run", *arguments).stdout


def test_neighbours_are_told_of_an_address_unless_that_is_switched_off(engine):
    engine.docker("network", "create", "told")
    engine.docker("network", "create", "-o", f"{PREFIX}.advertise_addr_nmsgs=0", "untold")
    path = "/proc/sys/net/ipv4/conf/eth0/arp_notify"
    assert (run(engine, "told", "cat", path), run(engine, "untold", "cat", path)) == ("1\n", "0\n")
    chosen = f"name=told,driver-opt={PREFIX}.endpoint.sysctls=net.ipv4.conf.IFNAME.arp_notify=0"
    assert run(engine, chosen, "cat", path) == "0\n"

"""Networks through the docker CLI and a whole engine: what users type, and what they read.

Engines that run side by side share the machine's routes and rules, so no two tests have one subnet.
"""

import json
import time
from pathlib import Path

import pytest

from integration.harness import BUSYBOX, eventually, read_page

pytestmark = pytest.mark.usefixtures("no_networks_left")
PREFIX = "com.docker.network"


def run(engine, network, script, *options):
    return engine.run_script(script, "--network", network, *options).stdout


def create(engine, name, *options):
    engine.docker("network", "create", *options, name)


def serve(engine, *options):
    script = "echo served > index.html; httpd -p [::]:80; echo ready; exec sleep 600"
    engine.docker("run", "-d", "--name", "web", *options, BUSYBOX, "sh", "-c", script)
    eventually(lambda: b"ready" in engine.request("GET", "/containers/web/logs?stdout=1")[1])


def test_ports_on_ipv6(engine):
    create(engine, "six", "--ipv6", "--subnet", "fd00:214::/64")
    serve(engine, "--network", "six", "-p", "80")
    ports = engine.docker("port", "web").stdout.split("\n")
    number = ports[0].rpartition(":")[2]
    assert ports == [f"80/tcp -> 0.0.0.0:{number}", f"80/tcp -> [::]:{number}", ""]
    assert f"[::]:{number}->80/tcp" in engine.sampan("ps", "--format", "{{.Ports}}").stdout
    for host in ("127.0.0.1", "[::1]", "[fd00:214::1]"):
        assert read_page(f"{host}:{number}") == "served\n"
    endpoint = engine.inspect("web")["NetworkSettings"]["Networks"]["six"]
    assert endpoint["GlobalIPv6Address"] == "fd00:214::2"
    said = run(engine, "six", "nslookup -type=aaaa web && wget -qO- http://[fd00:214::2]/")
    assert "fd00:214::2" in said
    assert said.endswith("served\n")
    info = json.loads(engine.docker("network", "inspect", "six").stdout)[0]
    assert info["EnableIPv6"] is True
    assert info["IPAM"]["Config"][1] == {"Subnet": "fd00:214::/64", "Gateway": "fd00:214::1"}


def test_port_on_the_hosts_own_ipv6_loopback(engine):
    serve(engine, "-p", "[::1]::80")
    address = engine.docker("port", "web", "80").stdout.strip()
    assert (address[:6], read_page(address)) == ("[::1]:", "served\n")


def test_search_domains_reverse_names_and_the_hosts_name(engine):
    create(engine, "net", "--subnet", "10.217.1.0/24")
    serve(engine, "--network", "net", "--network-alias", "web.corp.test")
    assert run(engine, "net", "wget -qO- http://web/", "--dns-search", "corp.test") == "served\n"
    said = run(engine, "net", "nslookup 10.217.1.2 && nslookup host.docker.internal")
    assert "web.net" in said
    assert "10.217.1.1" in said


def test_the_host_gets_a_name_in_the_default_network(engine):
    gateway = engine.call("GET", "/networks/bridge")["IPAM"]["Config"][0]["Gateway"]
    hosts = run(engine, "bridge", "cat /etc/hosts", "--add-host", "up.test:host-gateway")
    assert f"{gateway}\tup.test\n" in hosts


def test_host_network_has_the_hosts_resolv_conf(engine):
    assert run(engine, "host", "cat /etc/resolv.conf") == Path("/etc/resolv.conf").read_text()
    assert "nameserver 9.8.7.6\n" in run(engine, "host", "cat /etc/resolv.conf", "--dns", "9.8.7.6")


def test_options_of_the_bridge_driver(engine):
    name = f"sv{engine.tag}x"
    options = f"bridge.name={name} driver.mtu=1300 container_iface_prefix=lan"
    options += " bridge.host_binding_ipv4=127.0.0.1"
    create(engine, "net", *(f"--opt={PREFIX}.{option}" for option in options.split()))
    assert Path(f"/sys/class/net/{name}/mtu").read_text() == "1300\n"
    engine.start_idle("web", "--network", "net", "-p", "80")
    assert "mtu 1300" in engine.docker("exec", "web", "ip", "link", "show", "lan0").stdout
    assert engine.docker("port", "web", "80").stdout.startswith("127.0.0.1:")


def test_macvlan_alone(engine):
    create(engine, "mv", "-d", "macvlan", "--subnet", "10.217.2.0/24")
    serve(engine, "--network", "mv")
    assert run(engine, "mv", "wget -qO- http://web/") == "served\n"
    options = ("--filter", "type=network", "--filter", "event=connect", "--since", "1m")
    shown = engine.docker(
        "events", *options, "--until", f"{time.time():.9f}", "--format", "{{.Actor.Attributes}}"
    )
    assert "type:macvlan" in shown.stdout


def test_refusals(engine):
    create(engine, "net", "--subnet", "10.220.0.0/24")
    for arguments, said in (
        ("--subnet 10.220.0.0/16", "Pool overlaps with other one on this address space"),
        ("--subnet 10.218.0.0/24 --gateway 10.219.0.1", "no matching subnet for gateway"),
        (f"-o {PREFIX}.driver.mtu=x", f"failed to parse {PREFIX}.driver.mtu"),
        ("-d ipvlan -o ipvlan_mode=l9", "requested ipvlan mode 'l9' is not valid"),
        ("-d macvlan -o parent=lo", "loopback interface is not a valid macvlan parent"),
    ):
        refused = engine.docker("network", "create", *arguments.split(), "other", check=False)
        assert refused.returncode == 1
        assert said in refused.stderr


def test_settings_and_link_local_addresses_of_an_interface(engine):
    create(engine, "net")
    setting = f"name=net,driver-opt={PREFIX}.endpoint.sysctls=net.ipv4.conf.IFNAME"
    network = f"{setting}.log_martians=1,link-local-ip=169.254.7.7"
    said = run(engine, network, "cat /proc/sys/net/ipv4/conf/eth0/log_martians; ip addr show eth0")
    assert said.startswith("1\n")
    assert "169.254.7.7/16" in said
    for wrong, said in (("nosuch=1", "is not a sysctl file"), ("forwarding=x", "unable to write")):
        refused = engine.run_script("true", "--network", f"{setting}.{wrong}", check=False)
        assert said in refused.stderr


def test_a_point_to_point_network_needs_no_host_address(engine):
    option = f"{PREFIX}.bridge.inhibit_ipv4=true"
    create(engine, "pair", "--internal", "--subnet", "10.217.3.0/31", "-o", option)
    engine.start_idle("one", "--network", "pair")
    assert "1 packets received" in run(engine, "pair", "ping -c1 one")


def test_a_network_made_from_a_configuration(engine):
    create(engine, "base", "--config-only", "--subnet", "10.217.4.0/24")
    create(engine, "net", "--config-from", "base")
    assert "10.217.4.2/24" in run(engine, "net", "ip addr")
    refused = engine.docker("network", "rm", "base", check=False)
    assert 'configuration network "base" is in use' in refused.stderr
    engine.docker("network", "rm", "net", "base")


def test_ipv6_switched_off_in_the_container(engine):
    create(engine, "six", "--ipv6", "--subnet", "fd00:217::/64")
    off = "net.ipv6.conf.all.disable_ipv6=1"
    assert ":" not in run(engine, "six", "cat /etc/hosts", "--sysctl", off)


def test_an_address_is_advertised_to_neighbours_unless_disabled(engine):
    create(engine, "told")
    create(engine, "untold", "-o", f"{PREFIX}.advertise_addr_nmsgs=0")
    chosen = f"name=told,driver-opt={PREFIX}.endpoint.sysctls=net.ipv4.conf.IFNAME.arp_notify=0"
    script = "cat /proc/sys/net/ipv4/conf/eth0/arp_notify"
    assert [run(engine, name, script) for name in ("told", "untold", chosen)] == [
        "1\n",
        "0\n",
        "0\n",
    ]

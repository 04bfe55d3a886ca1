"""What an allowlist lets through, judged by what arrives at the mock internet."""

import socket
from contextlib import suppress
from pathlib import Path

import pytest

from integration.egress.internet import (
    API,
    API6,
    DNS,
    EVIL,
    EVIL6,
    HOST,
    LAN,
    Internet,
    fetch,
    label,
)
from integration.harness import BUSYBOX, eventually
from sampan.linux.namespaces import enter_netns_at

pytestmark = pytest.mark.timeout(180)

HOSTS = [
    EVIL,
    LAN,
    "api.test",
    "api.test:8080",
    "evil.test",
    "a.b.cdn.test",
    "cdn.test",
    "nas.cdn.test",
]


def test_an_unlabeled_container_reaches_everything(server, internet):
    server.run_script(fetch(*HOSTS))
    assert internet.requests == HOSTS


@pytest.mark.parametrize(
    ("allowlist", "reached", "resolved"),
    [
        ("none", [], set()),
        ("API.test.:80", ["api.test"], {"api.test"}),
        ("api.test nas.cdn.test", ["api.test", "api.test:8080", "nas.cdn.test"], None),
        ("*.cdn.test", ["a.b.cdn.test"], {"a.b.cdn.test", "nas.cdn.test"}),
        (f"{LAN}:8080, 203.0.113.16/28:80", [EVIL], set()),
        ("public", [host for host in HOSTS if host not in {LAN, "nas.cdn.test"}], None),
        ("audit", HOSTS, None),
    ],
)
def test_only_listed_destinations_and_names_leave(server, internet, allowlist, reached, resolved):
    server.run_script(fetch(*HOSTS), label(allowlist))
    assert internet.requests == reached
    assert resolved is None or set(internet.queries) == resolved


def test_custom_dns_servers_and_hosts_work_but_direct_queries_do_not(server, internet):
    script = f"nslookup secret.evil.test {DNS}; "
    script += fetch("Api.Test", "evil.test", "own.test", "other.test")
    hosts = (f"--add-host=own.test:{LAN}", f"--add-host=other.test:{EVIL}")
    server.run_script(script, label("api.test,own.test"), f"--dns={DNS}", *hosts)
    assert internet.requests == ["Api.Test", "own.test"]
    assert set(internet.queries) == {"api.test"}


@pytest.mark.parametrize(("listed", "unlisted"), [(API, EVIL), (API6, EVIL6)])
def test_udp_and_icmp_follow_the_list_in_both_ip_versions(server, internet, listed, unlisted):
    is_v6 = ":" in listed
    family = socket.AF_INET6 if is_v6 else socket.AF_INET
    icmp = socket.IPPROTO_ICMPV6 if is_v6 else socket.IPPROTO_ICMP
    echo_request = bytes([128 if is_v6 else 8]) + bytes(7)
    server.docker("network", "create", "--ipv6", network := f"dual{family}")
    server.start_idle("free", "--network", network)
    server.start_idle("web", "--network", network, label("api.test,six.test"))
    server.docker("exec", "web", "sh", "-c", fetch("api.test", "six.test", f"[{EVIL6}]"))
    assert internet.requests == ["api.test", "six.test"]

    for protocol, kind in ((socket.IPPROTO_UDP, socket.SOCK_DGRAM), (icmp, socket.SOCK_RAW)):
        with enter_netns_at(server.visitor.path):
            receiver = socket.socket(family, kind, protocol)
        with receiver:
            receiver.bind(("", 443))
            receiver.settimeout(60)
            arrived = set()
            for name, address in (("web", unlisted), ("web", listed), ("free", unlisted)):
                with enter_netns_at(Path(f"/proc/{server.read_state(name)['Pid']}/ns/net")):
                    sender = socket.socket(family, socket.SOCK_DGRAM, protocol)
                with sender, suppress(PermissionError):
                    sender.sendto(echo_request + f"from:{name} {address}".encode(), (address, 443))
            while not arrived >= {f"web {listed}", f"free {unlisted}"}:
                arrived.add(receiver.recv(200).partition(b"from:")[2].decode())
            assert f"web {unlisted}" not in arrived


def test_peers_of_user_defined_networks_and_replies_need_no_entry(server):
    server.docker("network", "create", "shop")
    serve = (BUSYBOX, "sh", "-c", "echo hello >index.html; exec httpd -f")
    server.docker("run", "-d", "--name", "db", label("none"), "-p", "8081:80", *serve)
    server.docker("network", "connect", "shop", "db")
    server.start_idle("web", label("none"))
    eventually(lambda: server.shell(f"curl -s {HOST}:8081 || true") == "hello\n")
    networks = server.inspect("db")["NetworkSettings"]["Networks"]

    def request(host):
        result = server.docker("exec", "web", "wget", "-qO-", f"http://{host}/", check=False)
        return result.stdout + result.stderr

    assert "Connection refused" in request(networks["bridge"]["IPAddress"])
    server.docker("network", "connect", "shop", "web")
    assert request("db") == "hello\n"
    assert "Connection refused" in request(networks["shop"]["Gateway"] + ":8081")
    server.docker("network", "disconnect", "shop", "web")
    assert "Connection refused" in request(networks["shop"]["IPAddress"])


def test_the_host_needs_an_entry_even_at_a_public_address_that_is_new(server, tmp_path):
    later = "198.51.100.78"
    hosts = [HOST, later, "host.docker.internal", "host.docker.internal:8080"]
    with Internet(tmp_path).serving(server.place.path, HOST) as host:
        server.start_idle("web", label("public,host.docker.internal:8080"))
        server.shell(f"ip address add {later} dev lo")
        server.run_script(fetch(HOST, later))
        assert host.take_requests() == [HOST, later]

        def request_all():
            server.docker("exec", "web", "sh", "-c", fetch(*hosts))
            requests = host.take_requests()
            assert HOST not in requests
            return requests

        eventually(lambda: request_all() == hosts[-1:])


def test_the_rules_outlast_the_daemon_and_a_reload_of_the_hosts_firewall(server, internet):
    server.start_idle("web", label("api.test,nas.cdn.test"))
    server.docker("exec", "web", "sh", "-c", fetch("api.test"))
    pid = server.read_state("web")["Pid"]
    server.stop(9)
    server.shell(f"for host in {EVIL} {API}; do nsenter -t {pid} -n curl -s $host || true; done")
    server.shell("nft flush ruleset")  # in the test server's own namespace
    server.start()
    server.docker("exec", "web", "sh", "-c", fetch(EVIL, "evil.test", "nas.cdn.test"))
    assert internet.requests == ["api.test", API, "nas.cdn.test"]
    assert "evil.test" not in internet.queries
    assert "unrestricted" not in server.sampan("status", check=False).stdout

"""Published ports, links, network modes, through both clients."""

import os
import re
import socket
import subprocess
import sys
from contextlib import suppress

from integration.engine.scenes import refuse
from integration.harness import eventually, read_page, running_engine

SERVE = ["busybox", "sh", "-c", "echo served > index.html; exec httpd -f -p 80"]


def _wait_until_listening(cli, name):
    eventually(lambda: ":80 " in cli("exec", name, "netstat", "-ltn").stdout)


def test_published_port_answers_on_loopback(cli):
    cli("run", "-d", "--name", "web", "-p", "127.0.0.1:0:80", *SERVE)
    line = cli("port", "web").stdout.strip()
    assert re.fullmatch(r"80/tcp -> 127\.0\.0\.1:\d+", line)
    assert read_page(line.split()[-1]) == "served\n"


def test_container_reaches_itself_and_others_through_a_published_port(cli, engine):
    cli("run", "-d", "--name", "web", "-p", "0:80", *SERVE)
    port = cli("port", "web", "80").stdout.splitlines()[0].rsplit(":", 1)[1]
    gateway = engine.inspect("web")["NetworkSettings"]["Networks"]["bridge"]["Gateway"]
    assert read_page(f"127.0.0.1:{port}") == "served\n"
    inside = ["wget", "-qO-", f"http://{gateway}:{port}/"]
    assert cli("exec", "web", *inside).stdout == "served\n"
    assert cli("run", "--rm", "busybox", *inside).stdout == "served\n"


def test_ports_are_published_on_the_first_network_with_external_access(engine, cleaned):
    engine.docker("network", "create", "--internal", "inner")
    engine.docker("network", "create", "outer")
    engine.docker("run", "-d", "--name", "web", "--network", "inner", "-p", "0:80", *SERVE)
    assert engine.docker("port", "web").stdout == ""
    engine.docker("network", "connect", "outer", "web")
    port = engine.docker("port", "web", "80").stdout.strip().rsplit(":", 1)[1]
    assert read_page(f"127.0.0.1:{port}") == "served\n"
    engine.docker("network", "disconnect", "outer", "web")
    taken = ["run", "-d", "--name", "late", "--network", "inner", "-p", f"{port}:80", *SERVE]
    engine.docker(*taken)
    refused = engine.docker("network", "connect", "outer", "late", check=False)
    assert "port is already allocated" in refused.stderr
    assert "outer" not in engine.docker("inspect", "late").stdout


def test_a_port_of_another_program_is_refused_and_names_the_holder(cli):
    with socket.create_server(("127.0.0.1", 0)) as foreign:
        number = foreign.getsockname()[1]
        theirs = cli("run", "-d", "-p", f"127.0.0.1:{number}:80", "busybox", "true", check=False)
    assert theirs.returncode == 125
    assert "address already in use" in theirs.stderr
    assert f"pid {os.getpid()}" in theirs.stderr  # by whom
    cli("run", "--rm", "-p", f"127.0.0.1:{number}:80", "busybox", "true")


UDP_ECHO = """
import socket
server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
server.bind(("0.0.0.0", 53))
while True:
    data, peer = server.recvfrom(100)
    server.sendto(data, peer)
"""


def test_udp_ports_are_published(cli):
    cli("run", "-d", "--name", "echo", "-p", "127.0.0.1:0:53/udp", "busybox", "sleep", "60")
    host, port = cli("port", "echo", "53/udp").stdout.strip().rsplit(":", 1)
    pid = cli("inspect", "-f", "{{.State.Pid}}", "echo").stdout.strip()
    server = subprocess.Popen(["nsenter", "-t", pid, "-n", sys.executable, "-c", UDP_ECHO])
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
            client.settimeout(0.5)
            client.connect((host, int(port)))
            assert eventually(lambda: _echo(client)) == b"ping"
    finally:
        server.kill()
        server.wait()


def _echo(client):
    with suppress(TimeoutError, ConnectionRefusedError):
        client.send(b"ping")
        return client.recv(100)


def test_links_provide_hostnames_and_environment_variables(cli):
    cli("run", "-d", "--name", "db", "-e", "TOKEN=t", "--expose", "80", *SERVE)
    _wait_until_listening(cli, "db")
    script = "wget -qO- http://database/; cat /etc/hosts; env"
    out = cli("run", "--rm", "--link", "db:database", "busybox", "sh", "-c", script).stdout
    assert out.startswith("served\n")
    assert re.search(r"\tdatabase [0-9a-f]{12} db\n", out)
    assert "DATABASE_ENV_TOKEN=t\n" in out
    assert re.search(r"DATABASE_PORT_80_TCP_ADDR=\d+\.\d+\.\d+\.\d+\n", out)


def test_a_linked_container_gets_a_child_name_and_may_share_a_network(cli):
    cli("run", "-d", "--name", "first", *SERVE)
    _wait_until_listening(cli, "first")
    cli("run", "-d", "--name", "second", "--network", "container:first", "busybox", "sleep", "60")
    words = ("--name", "app", "--link", "second:web", "busybox", "wget", "-qO-", "http://web/")
    assert cli("run", *words).stdout == "served\n"
    assert cli("inspect", "-f", "{{.Name}}", "app/web").stdout == "/second\n"


def test_network_modes_none_and_host(cli):
    out = cli("run", "--rm", "--network", "none", "busybox", "ls", "/sys/class/net").stdout
    assert "eth0" not in out
    out = cli("run", "--rm", "--network", "host", "busybox", "hostname").stdout
    assert out == f"{socket.gethostname()}\n"


def test_user_networks_resolve_names_and_aliases(cli, cleaned):
    cli("network", "create", "back")
    cli("run", "-d", "--name", "srv", "--network", "back", "--network-alias", "web", *SERVE)
    _wait_until_listening(cli, "srv")
    for name in ("web", "srv"):
        out = cli("run", "--rm", "--network", "back", "busybox", "wget", "-qO-", f"http://{name}/")
        assert out.stdout == "served\n"
    refused = cli("network", "rm", "back", check=False)
    assert "has active endpoints" in refused.stderr
    cli("rm", "-f", "srv")
    cli("network", "rm", "back")


def test_containers_reach_no_loopback_service_of_the_host(cli):
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        gateway = cli("network", "inspect", "-f", "{{(index .IPAM.Config 0).Gateway}}", "bridge")
        refuse(cli, "run", "--rm", "busybox", "nc", "-w", "1", gateway.stdout.strip(), str(port))


def test_connecting_a_running_container_updates_its_hosts_and_dns_servers(engine, cleaned):
    engine.docker("network", "create", "--subnet", "10.214.7.0/24", "later")
    engine.start_idle("cc", "--hostname", "hh")

    def inside(command):
        return engine.docker("exec", "cc", "sh", "-c", command).stdout

    before = inside("cat /etc/hosts")
    inode = inside("ls -i /etc/hosts")
    assert inside("cat /etc/resolv.conf").count("127.0.0.11") == 0
    engine.docker("network", "connect", "later", "cc")
    assert inside("cat /etc/hosts") == before + "10.214.7.2\thh\n"
    assert "nameserver 127.0.0.11\n" in inside("cat /etc/resolv.conf")
    assert "10.214.7.2" in inside("nslookup cc 127.0.0.11")
    engine.docker("network", "disconnect", "later", "cc")
    assert inside("cat /etc/hosts") == before
    assert inside("ls -i /etc/hosts") == inode


def test_a_container_disconnected_from_the_none_network_can_join_others(engine, cleaned):
    engine.docker("network", "create", "--subnet", "10.214.8.0/24", "later")
    engine.start_idle("cc", "--network", "none")
    refused = engine.docker("network", "connect", "later", "cc", check=False)
    assert "in private (none) mode" in refused.stderr
    engine.docker("network", "disconnect", "none", "cc")
    engine.docker("network", "connect", "--ip", "10.214.8.9", "later", "cc")
    assert "10.214.8.9/24" in engine.docker("exec", "cc", "ip", "addr").stdout
    engine.docker("stop", "-t", "0", "cc")
    engine.docker("network", "connect", "later", "cc")  # nothing new is asked for
    engine.docker("start", "cc")
    assert "10.214.8.9/24" in engine.docker("exec", "cc", "ip", "addr").stdout
    refused = engine.docker("network", "connect", "later", "cc", check=False)
    assert "endpoint with name cc already exists in network later" in refused.stderr
    engine.docker("stop", "-t", "0", "cc")
    engine.docker("network", "connect", "--link-local-ip", "169.254.8.9", "later", "cc")
    assert "169.254.8.9" in engine.docker("inspect", "cc").stdout


def test_a_stopped_container_can_reference_a_network_that_does_not_exist_yet(engine, cleaned):
    engine.docker("create", "--name", "cc", "busybox", "true")
    engine.docker("network", "connect", "later", "cc")
    refused = engine.docker("start", "cc", check=False)
    assert "network later not found" in refused.stderr
    engine.docker("network", "create", "later")
    engine.docker("start", "cc")


def test_without_a_default_bridge_containers_and_builds_have_loopback_alone():
    addresses = ["ip", "-o", "-4", "addr"]
    with running_engine("--bridge", "none") as engine:
        assert "127.0.0.1/8" in engine.docker("run", "--rm", "busybox", *addresses).stdout
        dockerfile = f"FROM busybox\nRUN [ $({' '.join(addresses)} | wc -l) = 1 ]\n"
        engine.docker("build", "-q", "-", stdin=dockerfile)
        engine.docker("network", "create", "app")
        engine.start_idle("web")
        engine.docker("network", "connect", "app", "web")
        assert "eth0" in engine.docker("exec", "web", *addresses).stdout

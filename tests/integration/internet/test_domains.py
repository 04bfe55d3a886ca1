"""Domains with a real Caddy and a real ACME authority, as a second machine finds them."""

import os
import signal
import threading
import time
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
import trustme

from integration.harness import BUSYBOX, eventually
from integration.internet.authority import PEBBLE, WebServer
from integration.internet.test_sockets import find_inside, read_level
from support.programs import CONDA

pytestmark = pytest.mark.timeout(240)

LABEL = "org.sampan.domain"
# `/` names version and host, `/cgi-bin/client` the client, and port 81 echoes after an upgrade.
APP = r"""
mkdir /tmp/cgi-bin; cd /tmp; echo $VERSION $HOSTNAME >index.html
printf '#!/bin/sh\necho; echo $HTTP_X_FORWARDED_FOR $HTTP_X_FORWARDED_PROTO' >cgi-bin/client
printf '#!/bin/sh\nwhile read -r l; [ ${#l} -gt 1 ]; do :; done\n' >echo
printf %s 'printf "HTTP/1.1 101 OK\r\nUpgrade: websocket\r\nConnection: upgrade\r\n\r\n";cat' >>echo
chmod +x echo cgi-bin/client; nc -ll -p 81 -e ./echo &
exec httpd -f -p ${PORT:-80}
"""
PROJECT = """
services:
  web:
    image: busybox
    command: [sh, /app]
    volumes: ["./app:/app:ro"]
    environment: {{VERSION: "{version}", PORT: "{port}"}}
    labels: {{org.sampan.domain: "{domain}"}}
    expose: ["{port}"]
    stop_signal: KILL
    restart: always
    scale: {scale}
    x-sampan: {{update: {{order: rolling, monitor: 200ms, drain: 2s}}}}
"""


@pytest.fixture(scope="module")
def machine():
    with WebServer().running() as made:
        (made.home / "app").write_text(APP)
        yield made


@pytest.fixture
def server(machine):
    with machine.running_authority():
        yield machine
        forget_sites(machine)


def forget_sites(server):
    """Remove all sites with their files, certificates and the account at the authority."""
    server.remove_containers()
    eventually(lambda: not server.find_caddy())
    server.call("GET", "/sampan/domains")  # answers once the engine has removed its own files
    server.shell(f"rm -rf {server.home}/data/domains {server.folder}/* /usr/local/bin/caddy")


def run_site(server, name, domain, *flags, check=True):
    words = ("--name", name, "-l", f"{LABEL}={domain}", "-e", f"VERSION={name}", *flags)
    app = ("-v", f"{server.home}/app:/app:ro", "--stop-signal=KILL", BUSYBOX, "sh", "/app")
    return server.docker("run", "-d", *words, *app, check=check)


def compose(server, *words, project="shop", check=True, **values):
    values = {"version": "one", "port": 8000, "domain": "shop.test", "scale": 1, **values}
    (server.home / "compose.yaml").write_text(PROJECT.format(**values))
    return server.sampan(
        "compose", "-p", project, "-f", server.home / "compose.yaml", *words, check=check
    )


@contextmanager
def visiting(server, name):
    """Send requests all the time; none may fail."""
    statuses = []
    done = threading.Event()

    def visit():
        while not done.wait(0.03):
            try:
                statuses.append(server.fetch(name, "/cgi-bin/client", method="POST")[0])
            except Exception as error:  # noqa: BLE001
                statuses.append(error)

    thread = threading.Thread(target=visit)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()
    assert set(statuses) == {200}


@contextmanager
def open_websocket(server, name):
    """Yield a function that tells whether the connection still echoes."""
    with closing(server.connect(name)) as connection:
        upgrade = "Connection: upgrade\r\nUpgrade: websocket"
        connection.sock.sendall(f"GET / HTTP/1.1\r\nHost: {name}\r\n{upgrade}\r\n\r\n".encode())
        assert b" 101 " in connection.sock.recv(999)

        def echoes():
            with suppress(OSError):
                connection.sock.sendall(b"x")
                return connection.sock.recv(9) == b"x"
            return False

        yield echoes


def test_one_label_gives_https_and_the_clients_address(server):
    compose(server, "up", "-d", domain="https://Shop.TEST/, www.shop.test:8000")
    for name in ("shop.test", "www.shop.test"):
        server.await_page(name, "one")
    assert server.fetch_plainly("shop.test", "/cart?x") == (308, "https://shop.test/cart?x")
    forged = {"X-Forwarded-For": "192.0.2.1"}
    assert server.fetch("shop.test", "/cgi-bin/client", headers=forged) == (200, f"{PEBBLE} https")
    row = server.sampan("domains").stdout.splitlines()[1]
    assert row.split()[:3] == ["shop.test", "shop-web-1:8000", "Pebble"]
    assert server.describe("shop.test")["Error"] == ""
    assert server.inspect("shop-web-1")["NetworkSettings"]["Ports"] == {"8000/tcp": None}
    assert server.docker("ps", "--format", "{{.Ports}}").stdout == "8000/tcp\n"
    status = Path(f"/proc/{server.find_caddy()}/status").read_text()
    assert ("Uid:\t65534" in status, "CapEff:\t0000000000000400" in status) == (True, True)

    assert "belongs to project shop" in compose(server, "up", "-d", project="b", check=False).stderr
    assert "belongs to project shop" in run_site(server, "thief", "shop.test", check=False).stderr
    compose(server, "run", "-d", "web", version="copy")
    trial = ("-l", "com.docker.compose.project=shop", "-l", "org.sampan.backup.trial=true")
    run_site(server, "trial", "shop.test", *trial)
    assert {server.fetch("shop.test")[1].split()[0] for _ in range(6)} == {"one"}


def test_domains_are_added_and_removed_without_a_lost_request(server):
    compose(server, "up", "-d")
    server.await_page("shop.test", "one")
    reloads = server.count_reloads()
    with visiting(server, "shop.test"), visiting(server, "shop.test"):
        for number in range(4):
            run_site(server, f"more{number}", f"more{number}.localhost")
            eventually(lambda least=reloads + number: server.count_reloads() > least)
    assert server.shell("sysctl -n net.ipv4.tcp_migrate_req").strip() == "1"


def test_replicas_share_the_load_and_updates_and_restarts_lose_nothing(server):
    compose(server, "up", "-d", scale=2)
    run_site(server, "chat", "chat.test:81")
    server.await_page("shop.test", "one")
    eventually(lambda: server.describe("chat.test")["Expires"])
    eventually(lambda: len({server.fetch("shop.test")[1] for _ in range(8)}) == 2)
    reloads = server.count_reloads()
    with open_websocket(server, "chat.test") as echoes, visiting(server, "shop.test"):
        compose(server, "up", "-d", scale=2, version="two", port=8001)
        assert {server.fetch("shop.test")[1].split()[0] for _ in range(4)} == {"two"}
        server.restart(signal.SIGKILL)
        server.stop()
        server.await_page("shop.test", "two")
        server.start()
        assert server.count_reloads() == reloads
        assert echoes()
    server.docker("stop", "shop-web-1")
    assert {server.fetch("shop.test")[0] for _ in range(4)} == {200}
    compose(server, "down")
    eventually(lambda: not server.describe("shop.test"))
    server.sampan("undo")
    server.docker("start", "shop-web-2")
    server.await_page("shop.test", "two")


def test_sites_recover_after_a_caddy_crash_and_after_a_reboot(server):
    compose(server, "up", "-d")
    server.await_page("shop.test", "one")
    issued = server.describe("shop.test")
    os.kill(server.find_caddy(), signal.SIGKILL)
    server.await_page("shop.test", "one")
    pids = server.find_caddy(), server.inspect("shop-web-1")["State"]["Pid"]
    server.stop(signal.SIGKILL)
    for pid in pids:
        os.kill(pid, signal.SIGKILL)
    server.shell(f"chown -R 0:0 {server.home}/data/domains")  # as a restore may leave them
    server.start()
    server.await_page("shop.test", "one")
    assert server.describe("shop.test") == issued


def test_errors_have_readable_messages(server):
    server.start_idle("squatter", "-p", "443:80")
    server.lead("lost.test", PEBBLE)
    run_site(server, "lost", "lost.test, deaf.internal:82")
    server.await_error("lost.test", "port 443 is taken by container squatter")
    with server.serving("busybox httpd -f"):
        eventually(lambda: ":80 " in server.shell("ss -ltn"))
        server.docker("rm", "-f", "squatter")
        server.await_error("lost.test", "port 80 is taken by busybox (pid")
    server.reload()
    server.await_error("lost.test", "the domain doesn't point here")
    server.await_error("deaf.internal", "lost doesn't listen on port 82")
    server.lead("lost.test", None)
    server.reload()  # tries again at once
    server.await_page("lost.test", "lost")
    eventually(lambda: not server.describe("lost.test")["Error"])
    server.docker("stop", "lost")
    server.await_error("lost.test", "no container with this domain is running")


def test_a_renewal_that_fails_is_a_problem(machine):
    with machine.running_authority(lifetime_s=3):
        run_site(machine, "brief", "brief.test")
        eventually(lambda: machine.describe("brief.test").get("Expires"))
    first = eventually(lambda: machine.describe("brief.test")["Error"])
    assert first.startswith(("its renewal is overdue", "the CA can't be reached"))

    def renew():  # Caddy looks at its start, then every ten minutes, and rounds the end up
        os.kill(eventually(machine.find_caddy), signal.SIGKILL)
        with suppress(AssertionError):
            return eventually(lambda: "can't be" in machine.describe("brief.test")["Error"], 15)

    def list_problems():
        return str(machine.call("GET", "/sampan/status")["Problems"])

    time.sleep(3)
    eventually(renew)
    eventually(lambda: "certificate brief.test failed to renew" in list_problems())
    assert machine.sampan("status", check=False).returncode == 1
    machine.remove_containers()
    eventually(lambda: not machine.describe("brief.test") and "brief.test" not in list_problems())
    forget_sites(machine)


def test_a_restore_recovers_certificates_and_sockets_without_the_ca(tmp_path):
    mount = ("-v", "/var/run/docker.sock:/var/run/docker.sock", "-l", "org.sampan.socket=watch")
    key = ("--key-file", tmp_path / "key")
    key[1].write_text("harbour")
    with WebServer().running() as server:
        (server.home / "app").write_text(APP)
        with server.running_authority():
            run_site(server, "shop", "shop.test", *mount)
            server.await_page("shop.test", "shop")
        path = server.sampan("socket", "create", "zabbix", "--for", "discover").stdout.strip()
        server.sampan("backup", "--to", tmp_path / "backups", *key)
        server.shut()
        server.shell(f"rm -r {server.home}/data {server.home}/exec")
        server.start()
        server.sampan("restore", "--from", tmp_path / "backups", *key)
        server.await_page("shop.test", "shop")
        assert read_level(find_inside(server, "shop")) == "watch"
        eventually(lambda: read_level(path) == "discover")


def test_private_domains_custom_certificates_and_snippets(server):
    authority = trustme.CA(organization_name="Harbour")
    authority.configure_trust(server.trust)
    issued = authority.issue_cert("*.own.test")
    issued.cert_chain_pems[0].write_to_path(server.folder / "wild.crt")
    issued.private_key_pem.write_to_path(server.folder / "wild.key")
    snippet = server.folder / "a.own.test.caddy"
    snippet.write_bytes('respond /secret "keep out" 403\r\n'.encode("utf-8-sig"))
    (server.folder / "b.own.test.caddy").write_text("basic_ath")
    run_site(server, "own", "a.own.test, b.own.test, app.internal")
    server.await_page("a.own.test", "keep out", "/secret", 403)
    assert server.describe("a.own.test")["Issuer"] == "Harbour"
    server.await_error("b.own.test", "unrecognized directive: basic_ath")
    assert server.fetch("b.own.test")[0] == 503
    server.trust.load_verify_locations(
        server.home / "data/domains/caddy/storage/pki/authorities/local/root.crt"
    )
    server.await_page("app.internal", "own")

    snippet.write_text("respond {")
    (server.folder / "b.own.test.caddy").unlink()
    server.restart()
    server.await_error("a.own.test", "the last valid files remain in use")
    assert server.fetch("a.own.test", "/secret")[0] == 403
    server.await_page("b.own.test", "own")


@pytest.mark.parametrize(
    ("domain", "flags", "reason"),
    [
        ("shop.test {\nrespond hi\n}", "", "is invalid: use comma-separated domains"),
        ("*.shop.test", "", "no wildcards"),
        ("shop.test", "--network none", "is not on a bridge network with external access"),
        ("shop.test", "--network host", "Caddy needs ports 80 and 443"),
    ],
)
def test_a_label_that_cannot_work_is_refused(machine, domain, flags, reason):
    assert reason in run_site(machine, "wrong", domain, *flags.split(), check=False).stderr
    machine.remove_containers()


def test_the_label_of_an_image_has_no_effect_and_the_hosts_network_works(server):
    server.docker("create", "--name", "plain", BUSYBOX)
    server.docker("commit", "-c", f"LABEL {LABEL}=image.test", "plain", "labelled")
    server.docker("run", "-d", "labelled", "sleep", "600")
    run_site(server, "hosted", "hosted.test:8002", "--network=host", "-e", "PORT=8002")
    server.await_page("hosted.test", "hosted")
    assert not server.describe("image.test")


@pytest.mark.skipif(not (CONDA / "caddy").exists(), reason="scripts/setup found no conda-forge")
def test_a_newer_caddy_takes_over_and_keeps_websockets_through_a_reload(server):
    run_site(server, "chat", "chat.test:81")
    eventually(lambda: server.describe("chat.test")["Expires"])
    server.shell(f"cp {CONDA}/caddy /usr/local/bin")
    server.lead("lost.test", PEBBLE)
    run_site(server, "new", "new.test, lost.test")
    server.await_page("new.test", "new")
    server.await_error("lost.test", "the domain doesn't point here")
    with open_websocket(server, "chat.test") as echoes:
        run_site(server, "more", "more.test")
        server.await_page("more.test", "more")
        assert echoes()

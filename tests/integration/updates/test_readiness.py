"""An update succeeds only if the application works, and cuts off no work in progress."""

import http.client
import itertools
import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from threading import Event

import pytest

from integration.harness import eventually
from integration.internet.authority import WebServer
from integration.internet.counted import HOST_MOUNTS
from integration.updates.test_docker_compose import COMPOSE_2

pytestmark = pytest.mark.timeout(240)

DOMAIN = "shop.test"
PORT = 8080
CLIENTS = ["sampan", "docker"]
SITE = Path(__file__).with_name("ledger_site.py")
SHORT = {"org.sampan.update.timeout": "5s"}  # for releases that are meant to fail
SERVED = "the new container may have served clients"


class Shop:
    """A project whose service `web` has a domain and a published port."""

    def __init__(self, server, directory):
        self.server = server
        self.directory = directory
        self.control = directory / "control"
        self.control.mkdir()
        self.client = "sampan"
        self.has_volume = True
        self.has_domain = True
        self.others = {}

    def deploy(self, version, labels=(), *, status=0, **keys):
        """Deploy a version, and return all that the client printed."""
        mounts = [*HOST_MOUNTS, f"{SITE}:/site.py:ro", f"{self.control}:/control:ro"]
        web = {
            "command": ["/usr/bin/python3", "-S", "/site.py"],
            "volumes": [*mounts, "data:/data"] if self.has_volume else mounts,
            "environment": {"VERSION": version},
            "ports": [f"{PORT}:80"],
            "restart": "always",
            "labels": {
                **({"org.sampan.domain": DOMAIN} if self.has_domain else {}),
                "org.sampan.update.order": "rolling",
                "org.sampan.update.monitor": "300ms",
                **dict(labels),
            },
        }
        common = {"image": "busybox", "stop_signal": "KILL"}
        services = {"web": web | keys, **self.others}
        services = {name: common | service for name, service in services.items()}
        file = self.directory / "compose.yaml"
        file.write_text(json.dumps({"name": "shop", "services": services, "volumes": {"data": {}}}))
        if self.client == "sampan":
            done = self.server.sampan("compose", "-f", file, "up", "-d", check=False, timeout=120)
        else:
            command = [COMPOSE_2, "-f", file, "up", "-d"]
            environment = {"DOCKER_HOST": self.server.host, "HOME": str(self.directory)}
            done = subprocess.run(
                command, env=environment, capture_output=True, text=True, check=False
            )
        assert done.returncode == status, done.stderr
        return done.stderr

    def begin(self, version="one", **keys):
        self.deploy(version, **keys)
        self.server.await_page(DOMAIN, version, status=500 if "broken" in version else 200)

    def connect(self, way):
        if way == "domain":
            return self.server.connect(DOMAIN)
        connection = http.client.HTTPConnection(DOMAIN)
        connection.sock = self.server.visitor.connect(
            self.server.visitor.router, PORT, timeout_s=60
        )
        return connection

    def read_log(self, name="shop-web-1"):
        return self.server.sampan("logs", name).stdout

    def is_gate_closed(self, pid):
        return "sampan-update-gate" in self.server.shell(f"nsenter -t {pid} -n nft list tables")

    @contextmanager
    def writing(self, *ways):
        """Write all the time. Yields the acknowledged writes, with the version that took each."""
        acknowledged = {}
        done = Event()

        def write(way):
            for number in itertools.count():
                if done.wait(0.05):
                    return
                entry = f"{way}-{number}"
                with suppress(OSError, http.client.HTTPException), closing(self.connect(way)) as to:
                    to.request("POST", "/write", entry)
                    answer = to.getresponse()
                    if answer.status == 200:
                        acknowledged[entry] = answer.read().decode()

        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, way) for way in ways]
            try:
                eventually(lambda: {entry.split("-")[0] for entry in list(acknowledged)} == {*ways})
                yield acknowledged
            finally:
                done.set()
        for writer in writers:
            writer.result()


@pytest.fixture(scope="module")
def server():
    with WebServer().running() as server, server.running_authority():
        yield server


@pytest.fixture
def shop(server, tmp_path):
    yield Shop(server, tmp_path)
    server.remove_containers()
    server.sampan("volume", "rm", "-f", "shop_data")


@pytest.mark.parametrize("client", CLIENTS)
def test_a_release_that_answers_500_is_undone(shop, client):
    shop.client = client
    shop.has_volume = False
    shop.begin()
    healthy = {"healthcheck": {"test": "true", "interval": "200ms"}} if client == "docker" else {}
    output = shop.deploy("broken", SHORT, status=1, **healthy)
    assert "fails the probe of shop.test (GET / answers with status 500) after 5 s" in output
    assert 'raise the update setting "timeout"' not in output
    assert "GET / shop.test 127.0.0.1 shop.test https" in output  # the proxy's headers, in its log
    assert output.count("its last log lines") == 1
    assert shop.server.fetch(DOMAIN) == (200, "one")


def test_a_release_whose_front_page_redirects_to_a_broken_page_is_undone(shop):
    shop.has_volume = False
    shop.begin()
    output = shop.deploy("two", environment={"VERSION": "two", "FRONT": "/login"})
    assert "answers GET / with status 200 after redirects" in output
    environment = {"VERSION": "broken", "FRONT": "/login"}
    output = shop.deploy("broken", SHORT, status=1, environment=environment)
    assert "GET / (redirected to /login) answers with status 500" in output


def test_a_release_that_answers_404_is_undone_unless_it_is_healthy(shop):
    shop.has_volume = False
    shop.begin()
    # It also binds to its container name, which belongs to the old container in DNS.
    resolve = "import socket; print(socket.gethostbyname('shop-web-1'))"
    command = ["sh", "-c", f'httpd -f -h /control -p $$(/usr/bin/python3 -S -c "{resolve}"):80']
    output = shop.deploy("two", SHORT, status=1, command=command)
    assert "(GET / answers with status 404) after 5 s" in output
    assert "org.sampan.domain.check" in output
    assert shop.server.fetch(DOMAIN) == (200, "one")
    output = shop.deploy("two", command=command, healthcheck={"test": "true"})
    assert "now answers GET / with status 404; the previous version answered with 2xx" in output


def test_an_additional_replica_gets_no_traffic_before_it_is_ready(shop):
    def resolve():
        return shop.server.sampan("exec", "shop-web-1", "nslookup", "-type=a", "web.").stdout

    shop.has_volume = False
    keys = {"ports": [], "expose": [80]}
    shop.begin(**keys)
    # The first replica is ready at once. The second answers 404 until it is released.
    script = "cd /tmp; grep -q shop-web-1 /etc/hosts && echo first >index.html; httpd -f"
    with ThreadPoolExecutor() as pool:
        deploy = pool.submit(shop.deploy, "two", scale=2, command=["sh", "-c", script], **keys)
        eventually(
            lambda: (
                deploy.done()
                or not shop.server.sampan(
                    "exec", "shop-web-2", "pidof", "httpd", check=False
                ).returncode
            )
        )
        assert {shop.server.fetch(DOMAIN) for _ in range(10)} == {(200, "first")}
        assert resolve().count("Name:") == 1
        shop.server.sampan("exec", "shop-web-2", "sh", "-c", "echo second >/tmp/index.html")
        deploy.result()
    shop.server.await_page(DOMAIN, "second")
    assert resolve().count("Name:") == 2


def test_a_download_outlasts_two_updates(shop):
    shop.has_volume = False
    shop.begin()
    with closing(shop.connect("port")) as download, ThreadPoolExecutor() as pool:
        download.request("GET", "/stream")
        response = download.getresponse()
        update = pool.submit(shop.deploy, "two", {"org.sampan.update.drain": "3m"})
        shop.server.await_page(DOMAIN, "two")
        shop.deploy("three")
        (shop.control / "release").touch()
        assert response.read().startswith(b"x")  # an incomplete response raises an error
        update.result()


def test_a_rollback_with_data_waits_until_the_site_answers(shop):
    shop.begin()
    shop.deploy("two")
    rollback = shop.server.sampan("compose", "-p", "shop", "rollback", "--with-data")
    assert "Ready: it answers GET / with status 200" in rollback.stderr


def test_an_old_container_that_fails_on_the_changed_data_is_reported_as_down(shop):
    shop.begin()
    labels = {"org.sampan.update.share-volumes": "true"}
    output = shop.deploy("two", labels, status=1, command=["touch", "/data/migrated"])
    assert "THE SERVICE IS DOWN, as the old container fails the probe of shop.test" in output


def test_a_failing_version_can_be_replaced_and_the_label_disables_the_probe(shop):
    shop.has_volume = False
    shop.begin("broken")
    assert "Ready: it listens on port 80" in shop.deploy("broken differently")
    shop.deploy("fixed")
    assert "Ready: it answers GET / with status 200" in shop.deploy("improved")
    shop.deploy("broken on purpose", {"org.sampan.domain.check": "false"})
    assert "GET /" not in shop.read_log()


@pytest.mark.parametrize("client", CLIENTS)
def test_an_undone_update_discards_no_acknowledged_write(shop, client):
    shop.client = client
    shop.begin()
    wrong_path = {"org.sampan.domain.check": "/healthz", **SHORT}
    with shop.writing("domain", "port") as acknowledged:
        output = shop.deploy("two", wrong_path, status=1)
    assert "was undone: the new container fails its check (GET /healthz" in output
    assert set(acknowledged.values()) == {"one"}
    assert set(acknowledged) <= set(shop.server.fetch(DOMAIN, "/ledger")[1].split())
    assert SERVED not in output

    with shop.writing("domain", "port") as acknowledged:
        shop.deploy("three")
        eventually(lambda: list(acknowledged.values())[-5:] == ["three"] * 5)
    with closing(shop.connect("port")) as connection:
        connection.request("GET", "/ledger")
        assert set(acknowledged) <= set(connection.getresponse().read().decode().split())


def test_a_successor_in_another_containers_network_gets_no_requests_from_its_domain(shop):
    labels = {"org.sampan.domain": DOMAIN}
    shop.others = {"vpn": {"command": "sleep 600", "labels": labels, "restart": "always"}}
    keys = {"network_mode": "service:vpn", "ports": []}
    shop.has_domain = False
    shop.begin(**keys)
    with shop.writing("domain") as acknowledged:
        output = shop.deploy("broken", SHORT, status=1, **keys)
    assert "was undone: the new container fails the probe of shop.test" in output
    assert set(acknowledged.values()) == {"one"}


def test_a_proxy_container_is_held_and_an_admitted_peer_is_reported(shop):
    write = "while :; do timeout 1 wget -qO- --post-data x web/write; echo; sleep .1; done"
    shop.others = {"proxy": {"command": ["sh", "-c", write], "ports": ["8081:80"]}}
    shop.begin()
    eventually(lambda: "one" in shop.read_log("shop-proxy-1"))
    unhealthy = {"healthcheck": {"test": "echo >>/data/checked; false", "interval": "200ms"}}
    output = shop.deploy("two", SHORT, status=1, **unhealthy)
    assert "shop_data was reverted" in output
    assert SERVED not in output
    assert "two" not in shop.read_log("shop-proxy-1")

    # A health check may depend on a container that has no visitors of its own.
    shop.others = {"worker": {"command": ["sh", "-c", write]}}
    shop.deploy("one")
    command = "touch /tmp/start; exec /usr/bin/python3 -S /site.py"
    was_written = {"test": "[ /data/ledger -nt /tmp/start ]", "interval": "200ms"}
    shop.deploy("three", healthcheck=was_written, command=["sh", "-c", command])
    output = shop.deploy("four", SHORT, status=1, **unhealthy)
    assert re.search(rf"is kept as replaced-\S+ \({SERVED}", output)


def test_a_container_that_the_new_one_has_called_may_call_back(shop):
    call_back = "nc -ll -p 90 -e sh -c 'echo hello | nc web 91'"
    shop.others = {"registry": {"command": ["sh", "-c", call_back], "ports": ["8081:90"]}}
    shop.begin()
    register = (
        "until nc registry 90; do sleep .1; done & nc -l -p 91; exec /usr/bin/python3 /site.py"
    )
    shop.deploy("two", command=["sh", "-c", register])
    shop.server.await_page(DOMAIN, "two")


@pytest.mark.parametrize("client", CLIENTS)
def test_a_stop_first_update_waits_for_requests_but_not_for_websockets(shop, client):
    shop.client = client
    shop.begin()
    old_pid = shop.server.inspect("shop-web-1")["State"]["Pid"]
    with ExitStack() as stack, ThreadPoolExecutor() as pool:
        requests = []
        for way, path in itertools.product(["domain", "port"], ["/slow", "/stream"]):
            requests.append(stack.enter_context(closing(shop.connect(way))))
            requests[-1].request("GET", path)
        for way, path in [("domain", "/ws"), ("domain", "/push"), ("port", "/push")]:
            websocket = stack.enter_context(closing(shop.connect(way))).sock
            upgrade = f"Host: {DOMAIN}\r\nConnection: upgrade\r\nUpgrade: websocket"
            websocket.sendall(f"GET {path} HTTP/1.1\r\n{upgrade}\r\n\r\n".encode())
            assert b" 101 " in websocket.recv(999)
            websocket.sendall(b"\x8a\x80\0\0\0\0" if path == "/ws" else b"")  # a pong
        eventually(lambda: shop.read_log().count("GET /s") == len(requests))
        update = pool.submit(shop.deploy, "two")
        eventually(lambda: shop.is_gate_closed(old_pid))
        held = pool.submit(shop.server.fetch, DOMAIN)
        (shop.control / "release").touch()
        for request in requests:
            answer = request.getresponse()
            assert (answer.status, answer.read().strip(b"x") in {b"", b"one"}) == (200, True)
        update.result()
        assert held.result() == (200, "two")
    assert "update.requests_unfinished" not in shop.server.log.read_text()


@pytest.mark.parametrize(("client", "version"), [("sampan", "two"), ("docker", "one")])
def test_a_daemon_that_is_killed_while_requests_finish_reopens_the_service(shop, client, version):
    """The next daemon finishes a stored deploy, and reverts an update by Docker Compose."""
    shop.client = client
    shop.begin()
    old_pid = shop.server.inspect("shop-web-1")["State"]["Pid"]
    with closing(shop.connect("port")) as request, ThreadPoolExecutor() as pool:
        request.request("GET", "/slow")
        eventually(lambda: "GET /slow" in shop.read_log())
        update = pool.submit(shop.deploy, "two", status=1)
        eventually(lambda: shop.is_gate_closed(old_pid))
        shop.server.restart()
        update.result()
    shop.server.await_page(DOMAIN, version)
    eventually(lambda: not shop.server.call("GET", "/sampan/projects/shop/changes")["Running"])
    assert not shop.is_gate_closed(shop.server.inspect("shop-web-1")["State"]["Pid"])


def test_a_data_rollback_holds_requests(shop):
    shop.begin()
    shop.deploy("two")
    with ThreadPoolExecutor() as pool:
        rollback = pool.submit(
            shop.server.sampan, "compose", "-p", "shop", "rollback", "--with-data"
        )
        statuses = set()
        while not rollback.done():
            statuses.add(shop.server.fetch(DOMAIN)[0])
    assert "Stopping first" not in rollback.result().stderr
    assert statuses == {200}
    assert shop.server.fetch(DOMAIN) == (200, "one")

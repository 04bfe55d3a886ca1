"""Access controls and reports of service domains, on a manager and a worker with a real Caddy.

`scripts/reliability cluster` covers ACME certificates, updates and lost nodes.
"""

import http.client
import json
import re
import shlex
import socket
import ssl
from base64 import b64encode
from contextlib import closing, contextmanager, suppress

import pytest
import trustme

from integration.dashboard.served import Served
from integration.harness import BUSYBOX, PATIENCE, SAMPAN, busybox_rootfs, eventually
from integration.swarm.lab import Lab
from released.versions import find_program
from sampan.engine.domains.caddy import Caddy
from sampan.linux.net import wireguard
from sampan.wire.extensions.swarm_sites import HEALTH_PATH

pytestmark = pytest.mark.timeout(300 * PATIENCE)

DOMAIN = "org.sampan.domain"
APP = "mkdir -p /tmp/admin; cd /tmp; echo $0 | tee index.html >admin/index.html; exec httpd -f"
CREDENTIALS = {"Authorization": f"Basic {b64encode(b'ann:secret').decode()}"}


@contextmanager
def running_swarm(directory, worker_program=SAMPAN):
    """Yield a manager and a worker. Both read the administrator's files in `directory`."""
    settings = {"domains": {"acme": "internal", "folder": str(directory / "domains")}}
    (directory / "domains").mkdir()
    (directory / "daemon.json").write_text(json.dumps(settings))
    lab = Lab(2, "--config-file", str(directory / "daemon.json"))
    lab.nodes[1].program = worker_program
    with lab:
        lab.load(busybox_rootfs(), BUSYBOX)
        lab.form()
        manager = lab.nodes[0]
        eventually(lambda: manager.sampan("node", "ls").stdout.count("Ready") == 2)
        yield lab.nodes


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("entry")


@pytest.fixture(scope="module")
def entry_nodes(directory):
    with running_swarm(directory) as nodes:
        nodes[0].docker("node", "update", "--label-add", "org.sampan.entry=true", "node2")
        yield nodes


def create_service(manager, name, domain, *flags):
    """Create a service on the worker, whose pages contain its name."""
    return manager.docker(
        *("service", "create", "-d", "--no-resolve-image", "--name", name, "--stop-signal=KILL"),
        *("--container-label", f"{DOMAIN}={domain}", "--constraint", "node.role==worker"),
        *("--label", "org.sampan.update.monitor=100ms", *flags, BUSYBOX, "sh", "-c", APP, name),
    )


def fetch(node, name, path="/", headers=None, *, port=443, ca=None):
    """Return the status and the text or redirect target; status 0 without a response."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if ca:
        ca.configure_trust(context)
    else:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    connection = http.client.HTTPConnection(name)
    with suppress(OSError, http.client.HTTPException), closing(connection):
        connection.sock = node.call(lambda: socket.create_connection((node.address, port), 70))
        if port == 443:
            connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        connection.request("GET", path, headers=headers or {})
        response = connection.getresponse()
        return response.status, response.getheader("Location") or response.read().decode().strip()
    return 0, ""


def await_response(nodes, status, text, *request, **options):
    def is_expected(node):
        response = fetch(node, *request, **options)
        return response[0] == status and text in response[1]

    eventually(lambda: all(map(is_expected, nodes)))


def await_errors(manager, location, text):
    """Wait until the manager reports this error for both entry nodes."""

    def list_nodes():
        table = manager.sampan("domains", "--format", "{{.Name}}|{{.Node}}|{{.Error}}").stdout
        rows = [line.split("|") for line in table.splitlines()]
        return [node for name, node, error in rows if name == location and text in error]

    eventually(lambda: list_nodes() == ["node1", "node2"])


def read_output(manager, *words):
    """Run a command whose exit status reports problems or pending changes."""
    return manager.run(str(manager.program), "-H", manager.host, *words, check=False).stdout


def test_a_protected_path_outlasts_its_service_and_the_daemon(entry_nodes):
    manager, worker = entry_nodes
    login = manager.sampan("domains", "password", "ann", stdin="secret").stdout.strip()
    create_service(manager, "admin", "shop.test/admin", "--label", login)
    create_service(manager, "web", "shop.test")
    await_response(entry_nodes, 200, "web", "shop.test")
    await_response(entry_nodes, 200, "admin", "shop.test", "/admin/", CREDENTIALS)
    await_response(entry_nodes, 401, "", "shop.test", "/admin/")
    await_response(entry_nodes, 308, "https://shop.test/a?b", "shop.test", "/a?b", port=80)
    await_response(entry_nodes, 200, "ok", "shop.test", HEALTH_PATH, port=80)

    manager.docker("service", "rm", "admin")
    await_errors(manager, "shop.test/admin", "sampan domains release shop.test/admin")
    await_response(entry_nodes, 502, "", "shop.test", "/admin/", CREDENTIALS)
    manager.stop()
    try:
        await_response(entry_nodes, 200, "web", "shop.test")
        await_response([manager], 503, "not running", manager.address, HEALTH_PATH, port=80)
        caddy = Caddy(worker.data_root / "domains/caddy")
        pid = caddy.find_pid()
        worker.restart()
        await_response([worker], 200, "ok", "shop.test", HEALTH_PATH, port=80)
        await_response(entry_nodes, 401, "", "shop.test", "/admin/")
        assert caddy.find_pid() == pid
    finally:
        manager.start()
    await_errors(manager, "shop.test/admin", "was removed")
    manager.sampan("domains", "release", "shop.test/admin")
    await_response(entry_nodes, 200, "web", "shop.test", "/admin/")


def test_directives_and_certificates_hold_on_every_node(entry_nodes, directory):
    manager = entry_nodes[0]
    ca = trustme.CA()
    pem = ca.issue_cert("*.own.test").private_key_and_cert_chain_pem.bytes().decode()
    manager.docker("secret", "create", "tls", "-", stdin=pem)
    manager.docker("config", "create", "rules", "-", stdin="respond /admin/* denied 403")
    manager.docker("config", "create", "typo", "-", stdin="\nrespnd /admin/* 403")
    labels = ("--label", f"{DOMAIN}.config=rules", "--label", f"{DOMAIN}.certificate=tls")
    create_service(manager, "own", "a.own.test", *labels)
    await_response(entry_nodes, 200, "own", "a.own.test", ca=ca)
    await_response(entry_nodes, 403, "denied", "a.own.test", "/admin/", ca=ca)

    manager.sampan("config", "update", "rules", "-", stdin="respond /admin/* changed 403")
    await_response(entry_nodes, 403, "changed", "a.own.test", "/admin/", ca=ca)

    local_file = directory / "domains/a.own.test.caddy"
    local_file.write_text("respond 403")
    entry_nodes[1].sampan("domains")  # reads the directory now
    await_errors(manager, "a.own.test", "would apply only on this node")
    await_response(entry_nodes, 503, "not available", "a.own.test", ca=ca)
    local_file.unlink()

    manager.docker("service", "update", "-d", "--label-add", f"{DOMAIN}.config=typo", "own")
    await_errors(manager, "a.own.test", "Caddy refuses config typo, line 2")
    await_response(entry_nodes, 503, "not available", "a.own.test", ca=ca)
    await_response(entry_nodes, 503, "not served", "a.own.test", HEALTH_PATH, port=80)
    eventually(lambda: "on node1, node2: Caddy refuses" in read_output(manager, "status"))
    with Served(manager.host, directory) as dashboard:
        row = r"a\.own\.test node2 trustme[^,]*, until \S+ Caddy refuses"
        eventually(lambda: re.search(row, dashboard.read()))
    manager.docker("service", "rm", "own")


def test_a_service_takes_over_from_a_container_but_never_drops_its_login(entry_nodes):
    manager = entry_nodes[0]
    login = manager.sampan("domains", "password", "ann", stdin="secret").stdout.strip()
    labels = ("-l", f"{DOMAIN}=relay.test", "-l", login)
    manager.docker("run", "-d", "--name", "relay", *labels, BUSYBOX, "sh", "-c", APP, "relay")
    await_response([manager], 200, "relay", "relay.test", "/", CREDENTIALS)
    create_service(manager, "successor", "relay.test")
    await_response([manager], 503, "not available", "relay.test")
    manager.docker("service", "update", "-d", "--label-add", login, "successor")
    await_response(entry_nodes, 401, "", "relay.test")
    await_response(entry_nodes, 200, "successor", "relay.test", "/", CREDENTIALS)
    assert "has taken over this domain" in manager.sampan("domains").stdout


def test_a_dry_run_compares_the_domain_labels_as_they_are_stored(entry_nodes, tmp_path):
    def deploy(domain, *flags):
        web = {"image": BUSYBOX, "labels": {DOMAIN: domain}, "deploy": {"replicas": 0}}
        (tmp_path / "stack.yaml").write_text(json.dumps({"services": {"web": web}}))
        options = ("--resolve-image=never", "-c", str(tmp_path / "stack.yaml"), *flags)
        return read_output(entry_nodes[0], "stack", "deploy", *options, "plan")

    deploy("plan.test")
    assert "(tasks" not in deploy("plan.test", "--dry-run")
    assert "(tasks keep running)" in deploy("renamed.test", "--dry-run")
    assert "(tasks are replaced)" in deploy("plan.test:8000", "--dry-run")


def test_a_site_closes_where_caddy_has_not_loaded_a_new_login(entry_nodes):
    manager, worker = entry_nodes
    login = manager.sampan("domains", "password", "ann", stdin="secret").stdout.strip()
    create_service(manager, "blog", "blog.test")
    await_response(entry_nodes, 200, "blog", "blog.test", "/admin/")
    caddy = Caddy(worker.data_root / "domains/caddy")
    worker.sampan("domains")  # waits for a reload in progress
    (caddy.directory / "run/admin.sock").unlink()
    try:
        create_service(manager, "editor", "blog.test/admin", "--label", login, "--replicas=0")
        await_response([manager], 401, "", "blog.test", "/admin/")
        await_response([worker], 503, "not available", "blog.test", "/admin/")
        await_response([worker], 503, "out of date", worker.address, HEALTH_PATH, port=80)
    finally:
        caddy.stop()
    await_response([worker], 401, "", "blog.test", "/admin/")
    await_response([worker], 200, "blog", "blog.test")


@pytest.mark.slow
def test_a_node_whose_port_is_taken_is_reported_and_skipped(tmp_path):
    with running_swarm(tmp_path) as (manager, worker):
        manager.docker("node", "update", "--label-add", "org.sampan.entry=true", "node2")
        with worker.call(lambda: socket.create_server(("0.0.0.0", 80))):
            create_service(manager, "web", "shop.test")
            await_response([manager], 200, "web", "shop.test")
            eventually(
                lambda: re.search("entry node node2 .*port 80", read_output(manager, "status"))
            )
        await_response([worker], 200, "web", "shop.test")
        manager.docker("node", "update", "--label-rm", "org.sampan.entry", "node2")
        eventually(lambda: not Caddy(worker.data_root / "domains/caddy").find_pid())


@pytest.mark.slow
def test_an_older_node_serves_nothing_until_it_is_upgraded(tmp_path):
    with running_swarm(tmp_path, find_program("542946c5")) as (manager, worker):
        manager.docker("node", "update", "--label-add", "org.sampan.entry=true", "node2")
        create_service(manager, "web", "shop.test")
        eventually(lambda: "too old" in manager.docker("service", "ps", "--no-trunc", "web").stdout)
        assert re.search("node2 .*too old", manager.sampan("domains").stdout)
        assert fetch(worker, "shop.test") == (0, "")
        worker.program = SAMPAN
        worker.restart()
        await_response([manager, worker], 200, "web", "shop.test")


def is_readable_between_nodes(manager):
    """Return whether a request to the worker's task appears in clear text on the network."""
    all_protocols = socket.htons(3)
    with manager.call(
        lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, all_protocols)
    ) as capture:
        capture.bind(("eth0", 0))
        capture.setblocking(False)
        assert fetch(manager, "shop.test", "/?confidential") == (200, "web")
        frames = []
        with suppress(BlockingIOError):
            while True:
                frames.append(capture.recv(1 << 16))
    assert frames
    return any(b"?confidential" in frame for frame in frames)


@pytest.mark.slow
def test_the_commands_in_the_warning_encrypt_requests_between_nodes(tmp_path):
    """`scripts/stock-debian` runs it on a kernel that has WireGuard."""
    with running_swarm(tmp_path) as (manager, _):
        warning = create_service(manager, "web", "shop.test").stderr
        await_response([manager], 200, "web", "shop.test")
        assert is_readable_between_nodes(manager)
        manager.sampan("service", "update", "--label-rm", DOMAIN, "web")
        remove, create = map(shlex.split, re.findall("`sampan (.*?)`", warning))
        if not wireguard.is_supported():  # the replacement itself can still be tested
            create = [word for word in create if word not in {"--opt", "encrypted"}]
        manager.sampan(*remove, stdin="y\n")
        manager.sampan(*create)
        label = f"{DOMAIN}=shop.test"
        updated = manager.docker("service", "update", "-d", "--label-add", label, "web")
        await_response([manager], 200, "web", "shop.test")
        if not wireguard.is_supported():
            pytest.skip("this kernel has no WireGuard")
        assert "unencrypted" not in updated.stderr
        assert not is_readable_between_nodes(manager)

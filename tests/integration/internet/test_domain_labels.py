"""Paths, protocols, redirects, logins and trusted proxies, as a visitor finds them."""

import base64
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
import trustme

from integration.harness import BUSYBOX, ROOT, eventually
from integration.internet.authority import PEBBLE
from integration.internet.counted import deploy, describe_service, write_project
from integration.internet.test_domain_access_control import either  # noqa: F401
from integration.internet.test_domains import machine, run_site, server  # noqa: F401
from support.programs import program

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)

NAME = "shop.test"
LOGIN = "org.sampan.domain.login"
PROTOCOL = "org.sampan.domain.protocol"
SPELLINGS = (
    *("/admin", "/admin/", "/ADMIN/x", "//admin", "/%61dmin", "/admin%2fx", "/%2fadmin"),
    *("/admin;a=b/x", "/;x/admin", "/admin.", "/admin%20/", "/%5cadmin", "/admin%00"),
    *("/x/../admin", "/./admin", "/x/%2e%2e/admin", "/x/..;/admin", "/admin/../x", "x:admin"),
)


@pytest.fixture(scope="module")
def login(machine):
    label = machine.sampan("domains", "password", "ann", stdin="s€same\r\n").stdout.strip()
    assert label.startswith(f"{LOGIN}=ann:")
    assert "$" not in label
    return label.partition("=")[2]


def sign_in(password="s€same"):
    return {"Authorization": "Basic " + base64.b64encode(f"ann:{password}".encode()).decode()}


def describe(server, version, domain, **labels):
    labels = {f"org.sampan.domain.{key}": text for key, text in labels.items()}
    update = {"drain": "100ms"}
    return describe_service(
        server, domain, labels=labels, environment={"VERSION": version}, update=update
    )


def find_service(server, path, name=NAME, **more):
    status, page = server.fetch(name, path, **more)
    return page.split()[0] if status == 200 else status


def test_an_update_whose_domain_leads_to_a_wrong_port_is_undone(server):
    deploy(server, web=describe(server, "1", f"{NAME}:80"))
    server.await_page(NAME, "1")
    wrong = describe_service(server, f"{NAME}:81", update={"timeout": "10s"})
    refused = server.sampan(*write_project(server, {"web": wrong}), "up", "-d", check=False)
    assert f"doesn't listen on port 81, where {NAME} leads" in refused.stderr
    server.await_page(NAME, "1")


def test_a_sidecar_must_keep_serving_the_domain_of_its_namespace_owner(server):
    def describe_listener(port, **more):
        command = ["sh", "-c", f"echo up >/index.html; exec httpd -f -p {port}"]
        return {"image": BUSYBOX, "command": command, "stop_signal": "KILL", **more}

    def update_app(port):
        update = {"order": "rolling", "monitor": "200ms", "timeout": "1s"}
        app = describe_listener(
            port, network_mode="service:vpn", **{"x-sampan": {"update": update}}
        )
        vpn = describe_listener(9000, labels={"org.sampan.domain": f"{NAME}:80"})
        project = write_project(server, {"vpn": vpn, "app": app})
        return server.sampan(*project, "up", "-d", check=False)

    assert update_app(80).returncode == 0
    server.await_page(NAME, "up")
    assert "doesn't listen on port 80" in update_app(81).stderr


def test_paths_and_redirects(either):
    deploy(
        either,
        web=describe(either, "web", NAME, redirect="WWW.shop.test"),
        api=describe(either, "api", f"{NAME}:80/api, only.test/api"),
        second=describe(either, "second", f"{NAME}/api/v2"),
    )
    either.await_page(NAME, "api /api/x?y=1", "/api/x?y=1")
    paths = {"/": "web", "/apiary": "web", "/api": "api", "/api/v2/x": "second", "/api/v22": "api"}
    assert {path: find_service(either, path) for path in paths} == paths
    either.await_page("only.test", "api", "/api")
    assert find_service(either, "/", "only.test") == 404
    either.await_page("www.shop.test", "https://shop.test/cart?x", "/cart?x", 308)
    listed = either.sampan("domains").stdout
    assert "shop.test/api/v2 " in listed
    assert "redirects to shop.test" in listed
    for domain in (f"{NAME}/other", "www.shop.test"):
        thief = run_site(either, f"thief{len(domain)}", domain, check=False)
        assert "belongs to project shop" in thief.stderr
    assert find_service(either, "/other") == "web"
    either.docker("stop", "shop-api-1")
    assert find_service(either, "/api") == 502


def check_closed(server):
    server.describe(NAME)
    assert {find_service(server, path) for path in SPELLINGS} <= {400, 401}
    assert find_service(server, "/administrator") == "web"


def test_a_protected_path_requires_the_password_in_any_spelling(either, login):
    admin = describe(either, "admin", f"{NAME}/admin", login=login)
    deploy(either, web=describe(either, "web", NAME), admin=admin)
    either.await_page(NAME, "web")
    check_closed(either)
    assert find_service(either, "/admin/x", headers=sign_in()) == "admin"
    assert find_service(either, "/admin/x", headers=sign_in("other")) == 401


def test_the_documented_maintenance_page_keeps_the_password_prompt(either, login):
    manual = (ROOT / "docs/guides/domains.md").read_text()
    snippet = re.search(r"(?ms)^handle_errors .*?^}", manual)[0]
    (either.folder / f"{NAME}.caddy").write_text(snippet)
    run_site(either, "web", NAME, "-l", f"{LOGIN}={login}")
    either.await_page(NAME, "", "/", 401)
    either.docker("kill", "web")
    either.describe(NAME)
    assert either.fetch(NAME, "/", headers=sign_in()) == (503, "Back at noon")


def test_a_protected_path_is_never_served_by_a_shorter_match(server, login):
    web = describe(server, "web", NAME)
    services = {"web": web, "admin": describe(server, "admin", f"{NAME}/admin", login=login)}
    compose = write_project(server, services)
    server.sampan(*compose, "create")
    server.docker("start", "shop-web-1")
    server.await_page(NAME, "web")
    check_closed(server)
    server.sampan(*compose, "up", "-d")
    assert (
        "still has the login"
        in server.sampan("domains", "release", f"{NAME}/admin", check=False).stderr
    )
    server.docker("stop", "shop-admin-1")
    check_closed(server)
    server.sampan(*compose, "down")
    server.restart()
    server.sampan(*compose, "up", "-d", "web")
    server.await_page(NAME, "web")
    check_closed(server)
    assert find_service(server, "/admin", headers=sign_in()) == 502
    assert f"sampan domains release {NAME}/admin" in server.sampan("domains").stdout
    deploy(server, web=web, admin=describe(server, "admin", f"{NAME}/admin"))
    server.await_page(NAME, "admin", "/admin")
    deploy(server, **services)
    check_closed(server)
    deploy(server, web=web)
    check_closed(server)
    server.sampan("domains", "release", "Shop.test/Admin/")
    assert find_service(server, "/admin") == "web"


def test_basic_auth_of_one_replica_protects_the_site_and_restricted_sockets_hide_it(server, login):
    run_site(server, "open", NAME)
    server.await_page(NAME, "open")
    run_site(server, "guarded", NAME, "-l", f"{LOGIN}={login}")
    assert find_service(server, "/") in {"open", 401}
    server.describe(NAME)
    assert {find_service(server, "/") for _ in range(10)} == {401}
    assert find_service(server, "/", headers=sign_in()) in {"open", "guarded"}
    path = server.sampan("socket", "create", "proxy", "--for", "discover").stdout.strip()
    for route in ("containers/json", "containers/guarded/json", "events?since=1&until=$(date +%s)"):
        shown = server.shell(f'curl -s --unix-socket {path} "http://engine/{route}"')
        assert NAME in shown
        assert login.partition(":")[2] not in shown
    server.sampan("socket", "rm", "proxy")


def test_basic_auth_added_by_an_update_is_enforced_before_the_new_version_runs(server, login):
    deploy(server, web=describe(server, "open", NAME))
    server.await_page(NAME, "open")
    guarded = describe(server, "guarded", NAME, login=login)
    broken = write_project(server, {"web": guarded | {"command": ["false"]}})
    assert "was undone" in server.sampan(*broken, "up", "-d", check=False).stderr
    eventually(lambda: find_service(server, "/") == "open", 20)

    strangers = set()
    owners = set()
    with ThreadPoolExecutor() as threads:
        deploying = threads.submit(deploy, server, web=guarded)
        while not deploying.done():
            strangers.add(find_service(server, "/"))
            owners.add(find_service(server, "/", headers=sign_in()))
        deploying.result()
    assert strangers <= {"open", 401}
    assert owners <= {"open", "guarded"}
    assert find_service(server, "/") == 401


def test_a_container_with_an_invalid_basic_auth_label_is_refused(server, login):
    for domain, label in (
        (NAME, f"{LOGIN}=ann:secret"),
        (NAME, f"{LOGIN}="),
        (NAME, f"{LOGIN}={login[:-8]}"),
        (NAME, f"org.sampan.domain.logn={login}"),
        ("", f"{LOGIN}={login}"),
        (NAME, f"traefik.enable=true {LOGIN}={login}"),
    ):
        refused = run_site(server, "wrong", domain, "-l", label, check=False)
        assert LOGIN in refused.stderr
        assert "secret" not in refused.stderr
    refused = run_site(server, "wrong", NAME, "-e", f"{LOGIN}={login}", check=False)
    assert "protects nothing in the environment" in refused.stderr
    server.docker("create", "--name", "plain", BUSYBOX)
    server.docker("commit", "-c", f"LABEL {LOGIN}={login}", "plain", "with-login")
    refused = server.docker("create", "-l", f"org.sampan.domain={NAME}", "with-login", check=False)
    assert "protects nothing in the image" in refused.stderr
    assert server.docker("ps", "-aq", "-f", "label=org.sampan.domain").stdout == ""


def test_a_docker_compose_container_with_basic_auth_under_deploy_is_refused(server, login):
    web = describe_service(server, NAME, deploy={"labels": {LOGIN: login}})
    file = write_project(server, {"web": web})[-1]
    compose = "com.docker.compose"
    marks = ("-l", f"{compose}.service=web", "-l", f"{compose}.project.config_files={file}")
    refused = run_site(server, "web", NAME, *marks, check=False)
    assert "protects nothing in deploy.labels" in refused.stderr


def test_https_and_grpc_back_ends(either):
    (either.home / "ledger").mkdir(exist_ok=True)
    issued = trustme.CA().issue_cert("panel")
    issued.private_key_and_cert_chain_pem.write_to_path(either.home / "ledger/own.pem")
    environment = {"VERSION": "panel", "CERTIFICATE": "/ledger/own.pem"}
    store = describe(either, "", "store.test:2379", protocol="h2c")
    urls = "http://0.0.0.0:2379"
    store["command"] = [
        program("etcd"),
        "--listen-client-urls",
        urls,
        "--advertise-client-urls",
        urls,
    ]
    deploy(
        either,
        panel=describe_service(
            either, "panel.test", labels={PROTOCOL: "HTTPS"}, environment=environment
        ),
        plain=describe_service(either, "plain.test", environment=environment),
        store=store,
    )
    either.await_page("panel.test", " panel.test ")
    either.await_error("plain.test", f"speaks HTTPS on port 80: give it the label {PROTOCOL}=https")
    assert either.describe("panel.test")["Error"] == ""
    eventually(lambda: either.describe("store.test")["Expires"])
    either.shell("echo 127.0.0.1 store.test >>/etc/hosts")
    root = either.home / "authority.pem"
    root.write_text(either.fetch_root())
    client = f"{program('etcdctl')} --endpoints https://store.test:443 --cacert {root}"
    either.shell(f"{client} --command-timeout 30s put harbour open")
    assert either.shell(f"{client} get harbour --print-value-only") == "open\n"


def test_only_a_trusted_proxy_can_set_the_client_address(either):
    def find_client():
        claim = {"X-Forwarded-For": "192.0.2.66, 203.0.113.7"}
        return either.fetch(NAME, headers=claim)[1].split(maxsplit=4)[4]

    deploy(either, web=describe(either, "web", NAME))
    either.await_page(NAME, "web")
    try:
        for proxies, client in (([PEBBLE, "fd00::/8"], "203.0.113.7"), ("10.0.0.0/8", PEBBLE)):
            either.configure(**{"trusted-proxies": proxies})
            either.reload()
            either.describe(NAME)
            assert find_client() == client
            assert either.fetch(NAME)[1].endswith(f"{NAME} {PEBBLE}")
    finally:
        either.configure()
        either.reload()


def test_a_file_can_add_an_access_log(either):
    (either.folder / f"{NAME}.caddy").write_text("log {\n    output file run/shop.log\n}\n")
    deploy(either, web=describe(either, "web", NAME))
    either.await_page(NAME, "web", "/cart")
    log = either.home / "data/domains/caddy/run/shop.log"
    eventually(lambda: "/cart" in log.read_text())


def test_an_old_caddy_and_a_missing_restart_policy_are_reported(server):
    assert "has no restart policy" in run_site(server, "lone", NAME).stderr
    assert "restart policy" not in run_site(server, "kept", NAME, "--restart=always").stderr
    version = subprocess.run(
        [program("caddy"), "version"], capture_output=True, text=True, check=True
    )
    is_old = version.stdout.lstrip("v").startswith("2.6.")
    assert ("closes all WebSocket" in server.sampan("domains").stderr) == is_old


def test_a_domain_without_a_port_warns_if_only_other_ports_are_exposed(server):
    def create(domain, *ports):
        flags = [f"-lorg.sampan.domain={domain}", *(f"--expose={port}" for port in ports)]
        return server.docker("create", "--restart=always", *flags, "busybox").stderr

    warning = create(f"{NAME}/git", 22, 3000)
    assert f"domain {NAME}/git has no port" in warning
    assert "exposes ports 22, 3000" in warning
    assert f"org.sampan.domain={NAME}:PORT/git" in warning
    assert create(f"{NAME}:3000", 22, 3000) == ""
    assert create(NAME, 80, 443) == ""
    assert create(NAME, 3000, "53/udp") == ""

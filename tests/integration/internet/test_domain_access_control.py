"""A site is never served without its guard, as a visitor on a second machine finds it."""

import json
import os
import signal

import pytest

from integration.harness import eventually
from integration.internet.test_domains import machine, run_site, server  # noqa: F401
from support.programs import CONDA

# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)

GUARD = 'respond "keep out" 403\n'
UNAVAILABLE = "not available"


@pytest.fixture(params=["debian", "newest"])
def either(request, server):
    """Yield the server with each of the two Caddys."""
    if request.param == "newest":
        if not (CONDA / "caddy").exists():
            pytest.skip("scripts/setup found no conda-forge")
        server.shell(f"cp {CONDA}/caddy /usr/local/bin")
    return server


def list_problems(server):
    return json.dumps(server.call("GET", "/sampan/status")["Problems"])


def test_a_site_file_applies_in_any_spelling_and_one_without_a_domain_is_a_problem(server):
    for name in ("Admin.Test.CADDY", "Bücher.test.caddy", "XN--mller-kva.test.caddy"):
        (server.folder / name).write_text(GUARD)
    for name in ("admn.test.caddy", "open.test.caddy.bak"):
        (server.folder / name).write_text(GUARD)
    run_site(server, "site", "Admin.Test, xn--bcher-kva.test, müller.test, open.test")
    server.await_page("open.test", "site")
    for name in ("admin.test", "xn--bcher-kva.test", "xn--mller-kva.test"):
        server.await_page(name, "keep out", status=403)
    rows = server.sampan("domains").stdout.splitlines()
    assert rows[1].split()[-1] == "Admin.Test.CADDY"
    assert rows[-1].split(maxsplit=1)[0] == "admn.test.caddy"
    eventually(lambda: "admn.test.caddy belongs to no domain" in list_problems(server))
    assert ".bak" not in list_problems(server)
    (server.folder / "admn.test.caddy").unlink()
    server.reload()
    eventually(lambda: "admn.test" not in list_problems(server))


def test_a_misnamed_file_blocks_its_site(server):
    for name in ("adm.caddy", "b.test", "c.test.caddy.txt", "d.test.caddy", "D.test.caddy"):
        (server.folder / name).write_text(GUARD)
    run_site(server, "adm", "a.test")
    run_site(server, "more", "b.test, c.test, d.test, e.test")
    server.await_page("e.test", "more")
    for name in ("a.test", "b.test", "c.test", "d.test"):
        server.await_page(name, UNAVAILABLE, status=503)
    assert "adm.caddy is ignored" in server.describe("a.test")["Error"]
    assert "are for the same domain" in server.describe("d.test")["Error"]


def test_a_file_in_a_subdirectory_blocks_its_site(server):
    files = ("sub/deep/a.test.caddy", "B.test/Caddyfile", "old.bak/e.test.caddy", "sub/note")
    for name in (*files, "common/guard"):
        (server.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (server.folder / name).write_text(GUARD)
    (server.folder / "Caddyfile").write_text(f"https://c.test {{\n{GUARD}}}\n")
    (server.folder / "d.test.caddy").write_text(f"# import {server.folder}/common/*\n{GUARD}")
    run_site(server, "site", "a.test, b.test, c.test, d.test, e.test")
    server.await_page("e.test", "site")
    server.await_page("d.test", "keep out", status=403)
    for name in ("a.test", "b.test", "c.test"):
        server.await_page(name, UNAVAILABLE, status=503)
    eventually(lambda: all(name in list_problems(server) for name in (*files[:2], "sub/note")))
    assert "common/guard" not in list_problems(server)


def test_a_refused_file_blocks_its_site_unless_an_earlier_version_was_valid(either):
    run_site(either, "site", "shop.test")
    either.await_page("shop.test", "site")
    snippet = either.folder / "shop.test.caddy"
    snippet.write_text("# a login\n\nbasic_ath {\n}\n")
    either.reload()
    either.await_page("shop.test", UNAVAILABLE, status=503)
    error = either.describe("shop.test")["Error"]
    assert error.startswith(f"Caddy refuses {snippet}, line 3: unrecognized directive: basic_ath")
    snippet.write_text(GUARD)
    either.reload()
    either.await_page("shop.test", "keep out", status=403)
    snippet.write_text("encode gzip\nrespond a b c d\n")
    error = either.describe("shop.test")["Error"]
    assert error.startswith(f"Caddy refuses {snippet}, line 2: ")
    assert "/proc/" not in error
    assert either.fetch("shop.test") == (403, "keep out")
    snippet.unlink()
    either.folder.rmdir()
    try:
        assert "no longer exists" in either.describe("shop.test")["Error"]
        assert either.fetch("shop.test") == (403, "keep out")
    finally:
        either.folder.mkdir()


def test_a_stopped_site_is_never_routed_to_a_process_that_reuses_its_port(server):
    run_site(server, "blog", "blog.test:3000", "--network=host", "-e", "PORT=3000")
    run_site(server, "shop", "shop.test")
    server.await_page("blog.test", "blog")
    server.await_page("shop.test", "shop")
    server.docker("stop", "blog", "shop")
    run_site(server, "private", "", "-p", "127.0.0.1:3000:80", "-p", "920:80")
    eventually(lambda: "private" in server.shell("curl -s 127.0.0.1:3000 || true"))
    for name in ("blog.test", "shop.test"):
        status, page = server.fetch(name)
        assert status == 502
        assert UNAVAILABLE in page


def test_a_site_that_exits_while_the_daemon_is_down_is_not_routed_elsewhere(server):
    run_site(server, "blog", "blog.test:3000", "--network=host", "-e", "PORT=3000")
    server.await_page("blog.test", "blog")
    pid = server.inspect("blog")["State"]["Pid"]
    server.stop()
    os.kill(pid, signal.SIGKILL)
    eventually(lambda: ":3000 " not in server.shell("ss -ltn"))
    with server.serving(f"busybox httpd -f -p 127.0.0.1:3000 -h {server.home}"):
        eventually(lambda: ":3000 " in server.shell("ss -ltn"))
        connection = server.connect("blog.test")
        connection.request("GET", "/daemon.json")
        server.start()
        assert connection.getresponse().status == 502
        connection.close()


def test_a_domain_that_caddy_refuses_affects_only_its_own_site(either):
    run_site(either, "cut", "xn--0.example.com, shop.test")
    either.await_page("shop.test", "cut")
    run_site(either, "later", "later.test")
    either.await_page("later.test", "later")
    os.kill(either.find_caddy(), signal.SIGKILL)
    either.restart()
    either.await_page("shop.test", "cut")
    assert "truncated or mistyped" in either.describe("xn--0.example.com")["Error"]
    assert either.describe("shop.test")["Error"] == ""
    eventually(lambda: "xn--0.example.com can't be served" in list_problems(either))


def test_a_file_that_fails_only_at_runtime_affects_only_its_own_site(either):
    run_site(either, "site", "shop.test, odd.test")
    for name in ("shop.test", "odd.test"):  # each gets a certificate of its own
        either.await_page(name, "site")
    (either.folder / "odd.test.caddy").write_text("bind 192.0.2.99\n")
    assert "odd.test.caddy" in either.describe("odd.test")["Error"]
    either.await_page("odd.test", UNAVAILABLE, status=503)
    (either.folder / "shop.test.caddy").write_text(GUARD)
    assert either.describe("shop.test")["Error"] == ""
    assert {either.fetch("shop.test")[0] for _ in range(8)} == {403}


def test_a_localhost_site_answers_only_this_machine(either):
    (either.folder / "app.localhost.caddy").write_text("handle /own/* {\nrespond private\n}\n")
    run_site(either, "site", "app.localhost, app.internal")
    eventually(lambda: "site" in either.shell("curl -ks https://app.localhost || true"))
    assert either.shell("curl -ks https://app.localhost/own/page") == "private"
    root = either.home / "data/domains/caddy/storage/pki/authorities/local/root.crt"
    either.trust.load_verify_locations(root)
    either.await_page("app.internal", "site")
    for path in ("/", "/own/page"):
        claim = {"X-Forwarded-For": "127.0.0.1"}
        assert either.fetch("app.localhost", path, headers=claim)[0] == 403
    assert either.fetch("app.internal", headers={"Host": "app.localhost"})[0] == 403
    for unknown in ("app.internal.", "app.localhost.", "other.internal"):
        assert either.fetch("app.internal", headers={"Host": unknown})[0] == 421


def test_a_bypassed_restriction_is_a_problem_and_a_clone_names_the_file(server):
    strangers = "@strangers not remote_ip 127.0.0.1\n"
    files = 'handle /files/* {\nrespond "files"\n}\n'
    snippet = server.folder / "shop.test.caddy"
    snippet.write_text(f'{strangers}respond @strangers "keep out" 403\n{files}')
    run_site(server, "site", "shop.test", "-v", "pages:/pages")
    server.await_page("shop.test", "keep out", status=403)
    assert f"{snippet}, line 2 doesn't protect" in server.describe("shop.test")["Error"]
    eventually(lambda: "doesn't protect" in list_problems(server))
    snippet.write_text(f"{strangers}handle @strangers {{\n{GUARD}}}\n{files}")
    assert not server.describe("shop.test")["Error"]
    warning = server.sampan("volume", "clone", "pages", "staged").stderr
    assert f"{snippet} applies only to shop.test" in warning
    assert "applies only" not in server.sampan("volume", "clone", "staged", "unused").stderr

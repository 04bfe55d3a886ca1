"""Behind a domain each request arrives exactly once, with both Caddys."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from integration.harness import eventually
from integration.internet.authority import PEBBLE
from integration.internet.counted import (
    count_received,
    deploy,
    describe_service,
    visiting_exactly_once,
)
from integration.internet.test_domain_access_control import either, list_problems  # noqa: F401
from integration.internet.test_domains import forget_sites, machine, run_site, server  # noqa: F401
from sampan.engine.domains.targets import derive_first_slot

# Fixtures are imported by name (F401), and the tests' parameters repeat them (F811).
# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)

NAME = "shop.test"


def release(server, version, **more):
    environment = {"VERSION": version, "START_S": "0.5", "END_S": "0.3"}
    deploy(server, web=describe_service(server, NAME, environment=environment, **more))


def list_answering(server):
    """Return the short ids of the replicas that answer 30 requests."""
    return {server.fetch(NAME)[1].split()[2] for _ in range(30)}


def test_a_request_without_an_answer_is_not_repeated(either):
    release(either, "one", scale=2)
    either.await_page(NAME, "one")
    before = count_received(either)["GET /drop 0"]
    assert either.fetch(NAME, "/drop")[0] == 502
    assert count_received(either)["GET /drop 0"] == before + 1


def test_the_kernel_soon_forgets_the_connection_of_a_request(server):
    run_site(server, "site", NAME)
    server.await_page(NAME, "site")
    eventually(lambda: "dport=920 " not in server.shell("cat /proc/net/nf_conntrack"), 20)
    server.remove_containers()
    eventually(lambda: "domains" not in server.shell("nft list tables"))


def test_no_request_is_lost_in_scaling_stops_restarts_and_updates(either):
    release(either, "one")
    either.await_page(NAME, "one")
    reloads = either.count_reloads()
    with visiting_exactly_once(either, NAME):
        release(either, "one", scale=3)
        eventually(lambda: len(list_answering(either)) == 3)
        either.docker("stop", "shop-web-3")
        release(either, "one", scale=1)
        either.docker("restart", *either.docker("ps", "-q").stdout.split())
        release(either, "two", update={"order": "stop-first"})
        either.restart(signal.SIGKILL)
        release(either, "three", update={"drain": "500ms"})
        release(either, "four", update={"order": "recreate"})
        either.await_page(NAME, "four")
    assert either.count_reloads() == reloads
    quick = either.home.glob(f"data/domains/caddy/ways/*/only/{derive_first_slot(NAME)}")
    assert [link.exists() for link in quick] == [True]


def test_a_waiting_request_outlasts_a_reload_and_a_restart_of_the_daemon(either):
    release(either, "one")
    either.await_page(NAME, "one")
    either.docker("pause", "shop-web-1")
    eventually(lambda: not list((either.home / "data/domains/caddy/ways").glob("*/all/*")))
    path = f"/held/{either.find_caddy()}"
    with ThreadPoolExecutor() as threads:
        answer = threads.submit(either.fetch, NAME, path, method="POST", body=b"order")
        either.restart(signal.SIGKILL)
        eventually(lambda: "/waiting.sock" in either.shell("ss -x state established"))
        run_site(either, "other", "other.test")
        either.await_page("other.test", "other")
        assert not answer.done()
        either.docker("unpause", "shop-web-1")
        assert answer.result()[0] == 200
    assert [count for line, count in count_received(either).items() if path in line] == [1]


def test_a_request_waits_no_longer_than_the_timeout_of_updates(server):
    deploy(
        server,
        web=describe_service(
            server,
            NAME,
            environment={"START_S": "600"},
            update={"timeout": "1s"},
            stop_signal="KILL",
        ),
    )
    server.await_page(NAME, "not available", status=502)
    assert "doesn't listen" in server.describe(NAME)["Error"]
    assert server.fetch(NAME, headers={"Token": "x" * 200_000})[0] == 502
    assert "Traceback" not in server.log.read_text()


def test_unhealthy_and_paused_replicas_get_no_requests_while_another_is_healthy(either):
    check = {"test": "test ! -e /tmp/ill", "interval": "200ms", "retries": 1}
    release(either, "one", scale=3, healthcheck=check)
    either.await_page(NAME, "one")
    eventually(lambda: len(list_answering(either)) == 3)
    ids = [either.inspect(f"shop-web-{number}")["Id"][:12] for number in (1, 2, 3)]
    either.docker("exec", ids[0], "touch", "/tmp/ill")
    either.docker("pause", ids[1])
    eventually(lambda: either.read_state(ids[0])["Health"]["Status"] == "unhealthy")
    either.describe(NAME)
    assert list_answering(either) == {ids[2]}
    either.docker("stop", ids[2])
    assert list_answering(either) == {ids[0]}
    either.docker("unpause", ids[1])
    eventually(lambda: list_answering(either) == {ids[1]})


def test_domains_added_seconds_apart_raise_no_alert_and_get_one_certificate_order(machine):
    names = [f"site{number}.test" for number in range(3)]
    with machine.running_authority(is_slow=True):
        before = machine.count_orders()
        errors = set()
        for name in names:
            run_site(machine, name, name)
            time.sleep(1)
            errors.update(row["Error"] for row in machine.call("GET", "/sampan/domains"))
        for name in names:
            machine.await_page(name, name)
    assert not [error for error in errors if error and "listen" not in error]
    assert "certificate" not in list_problems(machine)
    assert machine.count_orders() - before == len(names)
    forget_sites(machine)


@pytest.mark.parametrize("email", ["Ann+Sites@shop.test", ""])
def test_concurrent_first_orders_register_one_account_that_later_orders_can_use(either, email):
    names = [f"site{number}.test" for number in range(4)]
    either.configure(email=email)
    either.reload()
    before = either.count_accounts()
    run_site(either, "first", ",".join(names))
    for name in names:
        either.await_page(name, "first")
    run_site(either, "later", "later.test")
    either.await_page("later.test", "later")
    assert either.count_accounts() == before + 1
    either.configure()
    either.reload()


def test_a_rejected_email_address_is_not_used_after_its_removal(either):
    either.configure(email="two..dots@shop.test")
    either.reload()
    run_site(either, "web", "rejected.test")
    eventually(lambda: "contact" in either.sampan("domains").stdout.lower())
    either.configure(email="")
    either.reload()
    either.await_page("rejected.test", "web")
    either.configure()  # the server is shared
    either.reload()


def test_project_domains_are_added_together_and_a_bad_one_is_not_retried_per_reload(either):
    def count_failures():
        log = either.home / "data/domains/caddy/run/certificates.log"
        return log.read_text().count("could not get certificate from issuer")

    either.lead("lost.test", PEBBLE)
    loads = either.count_reloads()
    check = {"test": "sleep 1", "interval": "100ms"}
    after = {"first": {"condition": "service_healthy"}}
    first = describe_service(either, "first.test", healthcheck=check)
    deploy(either, first=first, lost=describe_service(either, "lost.test", depends_on=after))
    either.await_error("lost.test", "the domain doesn't point here")
    assert either.count_reloads() == loads + 1
    failures = count_failures()
    for name in ("more.test", "most.test"):
        run_site(either, name, name)
        either.await_page(name, name)
    assert count_failures() == failures
    assert "the domain doesn't point here" in either.describe("lost.test")["Error"]
    either.lead("lost.test", None)
    eventually(lambda: "lost.test" in list_problems(either))
    either.reload()
    either.await_page("lost.test", "/")

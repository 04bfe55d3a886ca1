"""The label that lets Caddy reuse its connections to a container."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from integration.harness import eventually
from integration.internet.counted import count_received, deploy, describe_service, holding_request
from integration.internet.test_domain_access_control import either  # noqa: F401
from integration.internet.test_domains import machine, server  # noqa: F401

# Fixtures are imported by name (F401), and the tests' parameters repeat them (F811).
# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)

NAME = "shop.test"
KEEPALIVE = {"org.sampan.domain.keepalive": "true"}


def is_reused(server, path="/uses", **request):
    """Return whether a request arrives on a connection that has carried another request."""
    return int(server.fetch(NAME, path, **request)[1]) > 1


def test_only_bodiless_gets_of_a_labeled_route_reuse_connections(either):
    web = describe_service(either, NAME, labels=KEEPALIVE)
    deploy(either, web=web, api=describe_service(either, f"{NAME}/api"))
    either.await_page(NAME, "/api", "/api")
    eventually(lambda: is_reused(either))
    for _ in range(2):
        assert not is_reused(either, method="POST")
        assert not is_reused(either, body=b"query")
        assert not is_reused(either, "/api/uses")
    before = count_received(either)["POST /drop 0"]
    assert either.fetch(NAME, "/drop", method="POST", headers={"Idempotency-Key": "1"})[0] == 502
    assert count_received(either)["POST /drop 0"] == before + 1


def test_an_update_moves_all_requests_at_the_switch_and_then_resumes_reuse(either):
    def release(version):
        environment = {"VERSION": version, "EXIT_AT_SIGNAL": "1"}
        web = describe_service(
            either, NAME, labels=KEEPALIVE, environment=environment, update={"drain": "200s"}
        )
        deploy(either, web=web)

    release("one")
    either.await_page(NAME, "one")
    reloads = either.count_reloads()
    eventually(lambda: is_reused(either))
    with ThreadPoolExecutor() as threads, holding_request(either, NAME, "GET") as response:
        update = threads.submit(release, "two")
        either.await_page(NAME, "two")
        assert {either.fetch(NAME)[1].split()[0] for _ in range(10)} == {"two"}
        assert not is_reused(either)
    update.result()
    assert response.result()[1].startswith("one")
    eventually(lambda: is_reused(either))
    assert either.count_reloads() == reloads


def test_connections_to_an_https_container_are_reused(either):
    certificate = either.pebbles_own.issue_cert(NAME).private_key_and_cert_chain_pem
    labels = {**KEEPALIVE, "org.sampan.domain.protocol": "https"}
    web = describe_service(either, NAME, labels=labels, environment={"CERTIFICATE": "/ledger/pem"})
    certificate.write_to_path(either.home / "ledger/pem")
    deploy(either, web=web)
    either.await_page(NAME, NAME)
    eventually(lambda: is_reused(either))


def test_the_label_gives_a_warning_with_h2c(server):
    labels = {**KEEPALIVE, "org.sampan.domain": NAME, "org.sampan.domain.protocol": "h2c"}
    flags = [f"--label={key}={value}" for key, value in labels.items()]
    assert (
        "no effect with the protocol h2c"
        in server.docker("create", *flags, "busybox", "true").stderr
    )

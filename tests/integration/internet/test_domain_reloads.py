"""A reload of Caddy costs no other site a request, with both Caddys."""

import signal
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

from integration.harness import eventually
from integration.internet.counted import deploy, describe_service
from integration.internet.test_domain_access_control import either  # noqa: F401
from integration.internet.test_domains import machine, server  # noqa: F401

# Fixtures are imported by name (F401), and the tests' parameters repeat them (F811).
# ruff: noqa: F811
pytestmark = pytest.mark.timeout(240)

NAME = "shop.test"


def start_shop(server):
    deploy(server, web=describe_service(server, NAME, stop_signal="KILL"))
    server.await_page(NAME, "/")


def reload_caddy(server, mark):
    (server.folder / f"{NAME}.caddy").write_text(f"header Mark {mark}\n")
    server.describe(NAME)


def ask(connection):
    """Send an order, and return the whole answer."""
    connection.request("POST", "/", b"order")
    answer = connection.getresponse()
    answer.read()
    assert answer.status == 200
    return answer


def test_new_and_kept_connections_lose_no_request_at_reloads(either):
    def visit(*, is_kept):
        while not reloads.done():
            with closing(either.connect(NAME)) as connection:
                time.sleep(0.1)  # a visitor from afar
                while not ask(connection).will_close and is_kept and not reloads.done():
                    pass

    start_shop(either)
    before = either.count_reloads()
    with ThreadPoolExecutor(7) as threads:
        reloads = threads.submit(lambda: [reload_caddy(either, mark) for mark in range(3)])
        visits = [threads.submit(visit, is_kept=is_kept) for is_kept in [True, False, False] * 2]
    for visited in (reloads, *visits):
        visited.result()
    assert either.count_reloads() == before + 3


def test_visitors_who_wait_for_a_reload_are_served_when_the_daemon_is_killed(server):
    def count_waiting():
        return sum(int(row.split()[1]) for row in server.shell("ss -Hltn sport 443").splitlines())

    def is_held():
        slow.sock.sendall(b"x")  # so the engine waits for this visitor
        return (server.home / "data/domains/caddy/reloading").exists()

    start_shop(server)
    with ThreadPoolExecutor() as threads, closing(server.connect(NAME)) as slow:
        slow.sock.sendall(b"GET /")
        threads.submit(reload_caddy, server, "new")
        eventually(is_held)
        server.process.send_signal(signal.SIGSTOP)
        try:
            visitor = threads.submit(server.connect, NAME)
            eventually(count_waiting)
        finally:
            server.stop(signal.SIGKILL)
    try:
        with closing(visitor.result()) as connection:
            assert not ask(connection).will_close
    finally:
        server.start()

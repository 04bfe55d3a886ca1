"""`--link` on a default bridge whose containers don't reach each other otherwise."""

import pytest

from integration.harness import BUSYBOX, running_engine

SLEEP = (BUSYBOX, "sleep", "60")


@pytest.fixture
def closed_engine():
    with running_engine("--icc=false") as engine:
        yield engine


def reaches(engine, name):
    form = "{{.NetworkSettings.Networks.bridge.IPAddress}}"
    address = engine.docker("inspect", "-f", form, "db").stdout.strip()
    asked = engine.docker("exec", name, "nc", "-w", "1", address, "80", stdin="", check=False)
    return asked.stdout == "served\n"


def test_a_linked_container_answers_and_no_other(closed_engine):
    engine = closed_engine
    serve = "while :; do echo served | nc -l -p 80; done"
    engine.docker("run", "-d", "--name", "db", "--expose", "80", BUSYBOX, "sh", "-c", serve)
    engine.docker("run", "-d", "--name", "web", "--link", "db", BUSYBOX, "sleep", "60")
    engine.docker("run", "-d", "--name", "other", BUSYBOX, "sleep", "60")
    assert (reaches(engine, "web"), reaches(engine, "other")) == (True, False)
    engine.docker("restart", "-t", "0", "db")
    assert reaches(engine, "web")
    engine.restart()
    assert reaches(engine, "web")


def test_links_of_user_defined_networks_may_come_first(engine):
    engine.docker("network", "create", "net")
    try:
        engine.docker(
            "run", "-d", "--name", "web", "--network", "net", "--link", "later:db", *SLEEP
        )
        engine.docker("run", "-d", "--name", "later", "--network", "net", *SLEEP)
        assert "later" not in engine.docker("exec", "web", "cat", "/etc/hosts").stdout
        engine.docker("exec", "web", "ping", "-c1", "db")
    finally:
        engine.remove_containers()
        engine.docker("network", "rm", "net")


def test_a_link_to_a_container_in_anothers_network(engine):
    engine.docker("run", "-d", "--name", "vpn", *SLEEP)
    engine.docker("run", "-d", "--name", "web", "--network", "container:vpn", *SLEEP)
    form = "{{.NetworkSettings.Networks.bridge.IPAddress}}"
    address = engine.docker("inspect", "-f", form, "vpn").stdout.strip()
    hosts = engine.docker("run", "--rm", "--link", "web:x", BUSYBOX, "cat", "/etc/hosts").stdout
    assert f"{address}\tx " in hosts
    engine.remove_containers()

"""The logs of removed service containers: `logs --all`, the dashboard and the trash."""

import json

import pytest

from integration.dashboard.served import Served
from integration.harness import BUSYBOX, eventually, running_engine

pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def engine():
    with running_engine() as started:
        yield started


@pytest.fixture
def deploy(engine, tmp_path):
    def deploy_numbers(first, last, *flags, **settings):
        web = {
            "image": BUSYBOX,
            "command": ["sh", "-c", f"seq {first} {last}; exec sleep 600"],
            "stop_signal": "SIGKILL",
            "healthcheck": {"test": "pidof sleep"},
        }
        file = tmp_path / "compose.yaml"
        file.write_text(json.dumps({"services": {"web": web | settings}}))
        engine.sampan("compose", "-p", "shop", "-f", file, "up", "-d", *flags)
        eventually(lambda: f"{last}" in engine.sampan("logs", "shop-web-1").stdout)

    yield deploy_numbers
    engine.remove_containers()
    engine.sampan("trash", "empty", "-f")


def read_numbers(engine, *flags):
    return list(map(int, engine.sampan("logs", "--all", *flags, "shop/web").stdout.split()))


def test_logs_survive_updates_and_a_restart_until_the_trash_is_emptied(engine, deploy, tmp_path):
    deploy(1, 1000)
    deploy(1001, 1010, "--rolling", tty=True)
    deploy(1011, 1012)
    engine.restart()
    assert engine.sampan("logs", "shop-web-1").stdout == "1011\n1012\n"
    assert read_numbers(engine) == list(range(1, 1013))
    assert read_numbers(engine, "--tail", "3") == [1010, 1011, 1012]
    created = engine.inspect("shop-web-1")["Created"]
    assert read_numbers(engine, "--since", created) == [1011, 1012]
    assert read_numbers(engine, "--until", created, "--tail", "1") == [1010]
    merged = engine.sampan("compose", "-p", "shop", "logs", "--all").stdout
    assert merged.startswith("web-1  | 1\nweb-1  | 2\n")
    assert "conflicting options" in engine.sampan("logs", "--all", "-f", "web", check=False).stderr
    assert engine.sampan("logs", "--all", "shop/wbe", check=False).returncode
    with Served(engine.host, tmp_path) as served:
        assert "(removed)" in served.read("service?name=shop/web&q=123")
    assert "Retained Logs" in engine.sampan("system", "df").stdout
    engine.sampan("trash", "empty", "-f")
    assert read_numbers(engine) == [1011, 1012]
    assert not list((engine.home / "data/logs").iterdir())


def test_concurrent_containers_are_merged_by_time(engine, deploy):
    deploy(1, 1, scale=2)
    for number in (2, 3, 4):
        name = f"shop-web-{1 + number % 2}"
        engine.docker("exec", name, "sh", "-c", f"echo {number} >/proc/1/fd/1")
        eventually(lambda number=number: number in read_numbers(engine))
    engine.docker("rm", "-f", "shop-web-2")
    assert [number for number in read_numbers(engine) if number > 1] == [2, 3, 4]
    engine.sampan("undo")
    assert read_numbers(engine).count(3) == 1


def test_private_container_leaves_no_log(engine, deploy):
    deploy(1, 2, labels={"org.sampan.trash": "false"})
    deploy(3, 4)
    assert read_numbers(engine) == [3, 4]


def test_disabling_the_trash_deletes_the_logs(engine, deploy):
    deploy(1, 2)
    deploy(3, 4)
    options = engine.options
    try:
        engine.options = (*options, "--trash", "keep=0")
        engine.restart()
        deploy(5, 6)
        eventually(lambda: read_numbers(engine) == [5, 6])
    finally:
        engine.options = options
        engine.restart()

"""Rolling updates under the real Docker Compose, for services with the label."""

import json
import os
import socket
import subprocess
from contextlib import closing, contextmanager
from itertools import product

import pytest

from faults.outcome import Outcome, run_clients
from faults.updates import connect, fetch
from integration.harness import ROOT, SAMPAN, eventually, read_page
from support.ports import find_free_port
from support.programs import CONDA

COMPOSE_2 = ROOT / ".cache/tools/docker-compose"
COMPOSE_5 = CONDA / "docker-compose"
BOTH = [COMPOSE_2, *filter(os.path.exists, [COMPOSE_5])]  # only conda-forge has Compose 5
ROLLING = {"org.sampan.update.order": "rolling", "org.sampan.update.monitor": "300ms"}
SERVE = """
echo $$VERSION >/data/last
[ $$VERSION = bad ] && echo no database && exit 3
cp /run/secrets/version /tmp/index.html && exec httpd -f -h /tmp
"""
MIGRATE = "sleep 1; [ $$VERSION != unmigrated ]"


class Shop:
    """`web` answers with its secret, which is the version; it waits for `migrate`."""

    def __init__(self, engine, folder):
        self.engine = engine
        self.file = folder / "compose.yaml"
        self.port = find_free_port()
        self.define()

    def define(self, others=(), **keys):
        common = {"image": "busybox", "environment": ["VERSION"], "stop_signal": "KILL"}
        web = {
            "command": ["sh", "-c", SERVE],
            "ports": [f"127.0.0.1:{self.port}:80"],
            "secrets": ["version"],
            "labels": ROLLING,
            "tmpfs": [] if "volumes" in keys else ["/data"],
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        }
        services = {"web": web | keys, "migrate": {"command": ["sh", "-c", MIGRATE]}}
        services.update(others)
        project = {
            "name": "shop",
            "services": {name: common | service for name, service in services.items()},
            "secrets": {"version": {"environment": "VERSION"}},
            "volumes": {"data": {}},
        }
        self.file.write_text(json.dumps(project))

    def run(self, program, version, *words, status=0):
        """Run a Compose program, and return all that it printed."""
        command = [program, "compose"] if program == SAMPAN else [program]
        done = subprocess.run(
            [*command, "-f", self.file, *words],
            env=os.environ | {"DOCKER_HOST": self.engine.host, "VERSION": version},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=120,
            check=False,
        )
        assert done.returncode == status, done.stdout
        return done.stdout

    def ask(self):
        return read_page(f"127.0.0.1:{self.port}")

    def find_successor(self):
        """Return the id of the hidden container that waits to replace `web`."""
        return self.engine.inspect(f"{self.engine.inspect('shop-web-1')['Id'][:12]}_shop-web-1")[
            "Id"
        ]

    def await_removal(self, container):
        eventually(lambda: self.engine.request("GET", f"/containers/{container}/json")[0] == 404)

    @contextmanager
    def losing_no_request(self):
        def visit(_chance, _number):
            with closing(connect(self.port)) as connection:
                fetch(connection)
            over.wait(0.02)

        outcome = Outcome()
        self.ask()
        with run_clients([], outcome) as over, run_clients([visit], outcome):
            yield
        assert outcome.faults == []


@pytest.fixture
def shop(file_engine, tmp_path):
    shop = Shop(file_engine, tmp_path)
    yield shop
    shop.run(SAMPAN, "", "down", "-v", "--remove-orphans")


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_up_loses_no_request_and_undoes_a_bad_release(shop, compose):
    def find_start_of_web():
        start = ("started", shop.engine.inspect("shop-web-1")["Id"])
        facts = shop.engine.call("GET", "/sampan/history?name=shop/web")["Facts"]
        return next((fact for fact in facts if (fact["Kind"], fact["ContainerId"]) == start), None)

    shop.define({"worker": {"command": "sleep 300", "labels": ROLLING}})
    shop.run(compose, "1", "up", "-d")
    with shop.losing_no_request():
        shop.run(compose, "2", "up", "-d", "--wait")
        assert shop.ask() == "2"
        changes = shop.engine.call("GET", "/sampan/projects/shop/history")
        assert [len(change["Replaced"]) for change in changes] == [2]
        assert eventually(find_start_of_web)["Detail"].endswith("(docker-compose)")
        assert "(docker-compose)" in shop.run(SAMPAN, "", "history")

        said = shop.run(compose, "bad", "up", "-d", "web", status=1)
        assert "was undone" in said
        assert "no database" in said
        assert shop.ask() == "2"
        shop.run(SAMPAN, "", "rollback")
        assert shop.ask() == "1"


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_after_a_failed_migration_the_old_version_serves_and_commands_take_effect(shop, compose):
    shop.run(compose, "1", "up", "-d")
    first = shop.engine.inspect("shop-web-1")["Id"]
    with shop.losing_no_request():
        shop.run(compose, "unmigrated", "up", "-d", status=1)
        assert shop.run(compose, "1", "ps", "-q", "web").split() == [first]
        shop.run(compose, "1", "up", "-d")  # must not start the abandoned release
        assert shop.engine.docker("exec", "shop-web-1", "cat", "/data/last").stdout == "1\n"
        shop.run(compose, "2", "up", "-d")
        assert shop.ask() == "2"
    shop.run(compose, "unmigrated", "up", "-d", status=1)
    successor = shop.find_successor()
    shop.run(compose, "2", "down")
    shop.await_removal(successor)
    assert shop.engine.call("GET", "/containers/json?all=1") == []


def test_a_failed_update_cancels_the_updates_of_its_dependents(shop):
    worker = {"command": "sleep 300", "labels": ROLLING, "depends_on": ["web"]}
    shop.define({"worker": worker}, depends_on={})
    shop.run(COMPOSE_2, "1", "up", "-d", "worker")
    shop.run(COMPOSE_2, "bad", "up", "-d", "worker", status=1)
    (change,) = shop.engine.call("GET", "/sampan/projects/shop/history?failed=1")
    reasons = {failure["Service"]: failure["Reason"] for failure in change["Failed"]}
    assert reasons.get("worker") == "the update of shop-web-1 failed"

    def list_alerted():
        problems = shop.engine.call("GET", "/sampan/status")["Problems"]
        return {problem["Subject"] for problem in problems}

    eventually(lambda: "shop/web" in list_alerted())
    assert "shop/worker" not in list_alerted()


def test_a_release_that_corrupts_its_volume_is_undone_with_the_data(shop):
    shop.define(volumes=["data:/data"])
    shop.run(COMPOSE_2, "1", "up", "-d")
    shop.ask()
    assert "shop_data was reverted" in shop.run(COMPOSE_2, "bad", "up", "-d", status=1)
    assert shop.ask() == "1"
    assert "replaced-" in shop.engine.sampan("volume", "snapshot", "--list", "shop_data").stdout


def test_the_next_daemon_undoes_an_update_that_waits(shop):
    shop.run(COMPOSE_2, "1", "up", "-d")
    shop.run(COMPOSE_2, "2", "create")
    successor = shop.find_successor()
    with shop.losing_no_request():
        shop.engine.restart()
        shop.await_removal(successor)
    assert shop.ask() == "1"


@pytest.mark.parametrize(
    "changes",
    [
        {"labels": {}},
        {"labels": {"org.sampan.update.order": "stop-first"}},
        {"others": {"side": {"command": "sleep 300", "network_mode": "service:web"}}},
    ],
)
def test_without_the_label_or_with_an_obstacle_compose_recreates_as_ever(shop, changes):
    shop.define(depends_on={}, **changes)
    shop.run(COMPOSE_2, "1", "up", "-d")
    said = shop.run(COMPOSE_2, "2", "create")
    assert shop.engine.read_state("shop-web-1")["Status"] == "created"
    assert ("without a rolling update" in said) == ("others" in changes)


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_in_the_foreground_compose_follows_the_new_version(shop, compose):
    script = "echo runs $$VERSION; [ $$VERSION = 1 ] && exec sleep 300; sleep 4; echo bye; exit 7"
    shop.define(volumes=["data:/data"], command=["sh", "-c", script], depends_on={})
    shop.run(compose, "1", "up", "-d", "web")
    said = shop.run(compose, "2", "up", "--abort-on-container-exit", "web", status=7)
    assert "bye" in said
    assert shop.engine.read_state("shop-web-1")["ExitCode"] == 7
    (change,) = shop.engine.call("GET", "/sampan/projects/shop/history")
    assert not change.get("Failed")


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_start_runs_the_created_version_after_a_stop(shop, compose):
    shop.run(compose, "1", "up", "-d")
    shop.run(compose, "2", "create")
    shop.run(compose, "2", "stop")
    shop.run(compose, "2", "up", "-d", "migrate")
    assert shop.engine.read_state("shop-web-1")["Status"] == "exited"
    shop.run(compose, "2", "start")
    assert shop.ask() == "2"
    assert shop.engine.docker("exec", "shop-web-1", "cat", "/data/last").stdout == "2\n"


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_start_is_a_rolling_update_after_the_created_version_was_dropped(shop, compose):
    # Compose inspects `web` for the worker and runs the hook, both by the id that it has listed.
    worker = {"command": "sleep 300", "depends_on": {"web": {"condition": "service_healthy"}}}
    shop.define(
        {"worker": worker},
        depends_on={},
        healthcheck={"test": "true", "interval": "200ms"},
        post_start=[{"command": "touch /data/hooked"}],
    )
    shop.run(compose, "1", "up", "-d", "worker")
    shop.run(compose, "2", "up", "--no-start", "worker")
    with shop.losing_no_request():
        shop.engine.docker("rm", "-f", shop.find_successor())  # as after Compose's silence
        shop.run(compose, "2", "start", "worker")
        assert shop.ask() == "2"
    assert shop.engine.docker("exec", "shop-web-1", "ls", "/data").stdout == "hooked\nlast\n"
    assert shop.engine.read_state("shop-worker-1")["Running"]


@pytest.mark.parametrize("compose", BOTH, ids=lambda path: path.parent.name)
def test_after_create_up_follows_its_own_file_and_start_the_created_one(shop, compose):
    def read_version():
        return shop.engine.docker("exec", "shop-web-1", "cat", "/data/last").stdout.strip()

    shop.define(depends_on={})
    shop.run(compose, "1", "up", "-d", "web")
    shop.run(compose, "2", "create", "web")
    shop.run(compose, "1", "up", "-d", "web")
    assert read_version() == "1"
    shop.run(compose, "3", "create", "web")
    shop.run(compose, "3", "run", "--rm", "migrate", "true")
    shop.run(compose, "3", "up", "-d", "migrate")
    shop.run(compose, "3", "start", "web")
    assert read_version() == "3"


def test_a_stop_takes_effect_after_compose_disconnected_during_create(shop):
    shop.run(COMPOSE_2, "1", "up", "-d")
    old = shop.engine.inspect("shop-web-1")
    labels = old["Config"]["Labels"] | {"com.docker.compose.replace": "web-1"}
    body = json.dumps({"Image": "busybox", "Cmd": ["true"], "Labels": labels})
    with closing(shop.engine.http()) as connection:
        path = f"/containers/create?name={old['Id'][:12]}_shop-web-1"
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        connection.sock.shutdown(socket.SHUT_WR)  # as after Ctrl-C, but we hear of the end
        assert connection.getresponse().status == 201
    shop.engine.call("POST", "/containers/shop-web-1/stop")
    assert shop.engine.read_state("shop-web-1")["Status"] == "exited"


def test_compose_prints_the_warnings_about_the_new_container(shop):
    shop.run(COMPOSE_2, "1", "up", "-d")
    shop.define(labels=ROLLING | {"org.sampan.update.drian": "1m"})
    assert "drian" in shop.run(COMPOSE_2, "1", "create")


def test_a_second_up_reports_that_an_update_is_running(shop):
    unready = {"test": "[ $$VERSION = 1 ]", "start_period": "5m"}
    shop.define(volumes=["data:/data"], healthcheck=unready, depends_on={})
    shop.run(COMPOSE_2, "1", "up", "-d", "web")
    variables = os.environ | {"DOCKER_HOST": shop.engine.host, "VERSION": "2"}
    with subprocess.Popen([COMPOSE_2, "-f", shop.file, "up", "-d", "web"], env=variables) as first:
        try:
            eventually(lambda: shop.engine.read_state("shop-web-1")["Pid"] == 0, 60)
        finally:
            first.kill()
    for program, version in ((COMPOSE_2, "2"), *product((*BOTH, SAMPAN), "1")):  # 1 is reverted
        assert "is still running" in shop.run(program, version, "up", "-d", "web", status=1)


@pytest.mark.parametrize("flags", [[], ["--with-data"]])
def test_a_rollback_does_not_run_a_previous_migration(shop, flags):
    shop.define(volumes=["data:/data"])
    shop.run(SAMPAN, "1", "up", "-d")
    shop.run(SAMPAN, "unmigrated", "up", "-d", status=1)
    shop.run(SAMPAN, "2", "up", "-d")
    assert "Not run" in shop.run(SAMPAN, "", "rollback", *flags)
    assert shop.ask() == "1"
    assert shop.engine.read_state("shop-migrate-1")["Status"] == "created"
    shop.run(SAMPAN, "3", "up", "-d")
    assert shop.ask() == "3"


def test_a_rollback_starts_the_other_services_and_reports_those_that_are_down(shop):
    worker = {"command": ["sh", "-c", "[ $$VERSION = bad ] && exec sleep 300"]}
    worker |= {"depends_on": ["web"], "labels": {"org.sampan.update.monitor": "300ms"}}
    shop.define({"worker": worker}, depends_on={}, labels={})
    shop.run(SAMPAN, "bad", "create", "worker")
    shop.run(SAMPAN, "2", "up", "-d", "worker")
    shop.run(SAMPAN, "2", "stop")
    assert "; not ready: web;" in shop.run(SAMPAN, "", "rollback", status=1)
    assert shop.engine.read_state("shop-worker-1")["Running"]


def test_the_label_also_applies_to_sampan_compose(shop):
    shop.run(SAMPAN, "1", "up", "-d")
    with shop.losing_no_request():
        assert "Replaced" in shop.run(SAMPAN, "2", "up", "-d")

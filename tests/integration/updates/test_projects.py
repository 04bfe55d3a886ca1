"""Automatic updates in a Compose project, and the way back."""

import json
import re
import subprocess

import pytest

from integration.engine.scenes import write_project
from integration.harness import BUSYBOX, eventually, running_engine
from integration.scripted_registry import digest_of
from integration.updates.test_automatic import Releasing, list_updates, make_readiness_flags, run
from support.programs import program

# Each release notes who runs it, with the inline config. As a migration it ends with STATUS.
MAIN = (
    'echo "$ROLE {0} $(cat /conf)" >> /log/all; [ $ROLE != migrate ] || {{ {1}; }}; exec sleep 600'
)


@pytest.fixture(scope="module")
def eager_engine():
    with running_engine("--update-interval", "1s") as running:
        yield running


@pytest.fixture
def engine(eager_engine):
    yield eager_engine
    eventually(lambda: "updating" not in str(eager_engine.call("GET", "/sampan/updates")))
    eager_engine.remove_containers()


@pytest.fixture
def registry():
    with Releasing() as running:
        yield running


class Shop:
    """`web` and `worker` follow a rule; `web` awaits `migrate`, and `proxy` restarts with it."""

    def __init__(self, engine, registry, folder, tag, rule, *, snapshot="false"):
        self.snapshot = snapshot
        self.engine = engine
        self.registry = registry
        self.folder = folder
        self.rule = rule
        self.image = self.release(tag, "one")
        self.up()

    def release(self, tag, word, migration="exit 0"):
        return self.registry.release(f"shop:{tag}", word, MAIN.format(word, migration))

    def up(self, *flags, check=True, **environment):
        def serve(role, **more):
            return {
                "image": self.image,
                "command": "sh /main",
                "environment": {"ROLE": role, **environment},
                "configs": ["conf"],
                "volumes": [f"{self.folder}/log:/log"],
                "stop_signal": "KILL",
                "network_mode": "none",
                **more,
            }

        labels = {"org.sampan.update.monitor": "500ms", "org.sampan.update.snapshot": self.snapshot}
        labels |= {"org.sampan.update": self.rule} if self.rule else {}
        done = {"condition": "service_completed_successfully"}
        restarts = {"condition": "service_started", "restart": True}
        services = {
            "migrate": serve("migrate"),
            "web": serve("web", labels=labels, depends_on={"migrate": done}),
            "worker": serve("worker", labels=labels, depends_on=["web"]),
            "proxy": serve(
                "proxy",
                image=BUSYBOX,
                command="sleep 600",
                depends_on={"web": restarts},
                volumes=[],
            ),
        }
        self.words = write_project(self.folder, services, configs={"conf": {"content": "mine"}})
        return self.compose("up", "-d", *flags, check=check)

    def compose(self, *words, check=True):
        done = self.engine.sampan(*self.words, *words, check=check)
        return done.stdout + done.stderr

    def read_log(self):
        return (self.folder / "log/all").read_text().splitlines()

    def await_status(self, status, line):
        def is_there():
            rows = self.engine.call("GET", "/sampan/updates")
            return line in self.read_log() and all(status in row["Status"] for row in rows)

        eventually(is_there)

    def list_tags(self):
        names = (f"p-{service}-1" for service in ("migrate", "web", "worker"))
        return {self.engine.inspect(name)["Config"]["Image"].rpartition(":")[2] for name in names}


def test_rollback_with_data_undoes_an_automatic_migration(engine, registry, tmp_path):
    shop = Shop(engine, registry, tmp_path, "latest", "digest", snapshot="true")
    shop.release("latest", "two")
    shop.await_status("up to date", "worker two mine")
    shop.compose("rollback", "--with-data")
    shop.await_status("not tried again: it was rolled back", "web one mine")
    assert [line for line in shop.read_log() if "two" in line] == []


def test_rollback_with_data_after_a_plain_rollback_restores_only_the_data(
    engine, registry, tmp_path
):
    shop = Shop(engine, registry, tmp_path, "latest", "digest", snapshot="true")
    shop.release("latest", "two")
    shop.await_status("up to date", "worker two mine")
    shop.compose("rollback")
    shop.compose("rollback", "--with-data")
    assert "two" not in engine.docker("exec", "p-web-1", "cat", "/main").stdout
    assert [line for line in shop.read_log() if "two" in line] == []


def test_a_project_is_updated_in_order_and_a_rollback_bans_the_release(engine, registry, tmp_path):
    shop = Shop(engine, registry, tmp_path, "latest", "digest")
    proxy = engine.read_state("p-proxy-1")["StartedAt"]
    shop.release("latest", "two")
    shop.await_status("up to date", "worker two mine")
    assert shop.read_log()[3:] == ["migrate two mine", "web two mine", "worker two mine"]
    eventually(lambda: engine.read_state("p-proxy-1")["StartedAt"] != proxy)
    assert shop.compose("history").count("auto-update") == 1
    assert "Recreate" not in shop.up()
    shop.compose("rollback")
    assert {"web one mine", "worker one mine"} <= set(shop.read_log()[6:])
    engine.restart()
    shop.await_status("not tried again: it was rolled back", "web one mine")
    shop.up(MORE="1")
    assert "two" not in engine.docker("exec", "p-web-1", "cat", "/main").stdout
    shop.release("latest", "three")
    shop.await_status("up to date", "worker three mine")


def test_a_second_rollback_lifts_the_ban_and_up_keeps_that_release(engine, registry, tmp_path):
    shop = Shop(engine, registry, tmp_path, "latest", "digest")
    shop.release("latest", "two")
    shop.await_status("up to date", "worker two mine")
    shop.compose("rollback")
    shop.await_status("it was rolled back", "web one mine")
    shop.compose("rollback")
    shop.await_status("up to date", "web two mine")
    shop.up(MORE="1")
    assert "two" in engine.docker("exec", "p-web-1", "cat", "/main").stdout


def test_a_later_up_keeps_the_newer_tag_or_reports_the_downgrade(engine, registry, tmp_path):
    shop = Shop(engine, registry, tmp_path, "1.0.0", "minor")
    shop.release("1.1.0", "two")
    shop.await_status("up to date", "worker two mine")
    assert "service web keeps" in shop.up("--dry-run", check=False, MORE="1")
    assert shop.up("--rolling", MORE="1").count("service web keeps") == 1
    shop.compose("down")
    engine.docker("rmi", "-f", shop.image.replace("1.0.0", "1.1.0"))  # as a prune does
    engine.restart()
    docker_compose = [program("docker-compose"), "-H", engine.host, *shop.words[1:], "up", "-d"]
    done = subprocess.run(docker_compose, capture_output=True, text=True, check=True)
    assert "from an automatic update; the file says 1.0.0" in done.stderr
    assert shop.list_tags() == {"1.1.0"}
    assert not any(" one " in line for line in shop.read_log()[3:])
    shop.rule = ""
    assert shop.up().count(f"service web reverts to {shop.image} from 1.1.0") == 1
    assert engine.inspect("p-web-1")["Config"]["Image"] == shop.image


def test_a_migration_that_fails_leaves_the_old_version_and_a_kill_repeats_none(
    engine, registry, tmp_path
):
    shop = Shop(engine, registry, tmp_path, "2.0.0", "patch")
    web = engine.inspect("p-web-1")["Id"]
    shop.release("2.0.1", "bad", "exit 3")
    shop.await_status("its migration p-migrate-1 exited with status 3", "migrate bad mine")
    assert (engine.inspect("p-web-1")["Id"], shop.list_tags()) == (web, {"2.0.0"})
    assert "didn't complete successfully: exit 3" in shop.compose("history")
    shop.release("2.0.2", "slow", "until [ -e /log/go ]; do usleep 50000; done; exit 0")
    eventually(lambda: "migrate slow mine" in shop.read_log())
    engine.restart()
    assert engine.inspect("p-web-1")["Id"] == web
    (tmp_path / "log/go").touch()
    shop.await_status("up to date", "worker slow mine")
    assert shop.read_log()[4:] == ["migrate slow mine", "web slow mine", "worker slow mine"]


def test_a_standalone_container_rolls_back_and_a_stop_bans_nothing(engine, registry):
    def await_main(word):
        eventually(
            lambda: word in engine.docker("exec", "lone", "cat", "/main", check=False).stdout
        )

    flags = ["-l", "org.sampan.update=digest", "-l", "org.sampan.update.monitor=3s", "-v", "/data"]
    release_file = engine.home / "lone/ready"
    flags += make_readiness_flags(release_file)
    image = registry.release("lone:latest", "one")
    engine.sampan(
        "run", "-d", "--name", "lone", "--stop-signal", "KILL", *flags, image, "sh", "/main"
    )
    engine.docker("exec", "lone", "touch", "/data/before")
    assert "is on record" in engine.sampan("updates", "rollback", "lone", check=False).stderr
    successor = engine.inspect("lone")["Id"][:12] + "_lone"
    registry.release("lone:latest", "two")
    eventually(
        lambda: b'"Running":true' in engine.request("GET", f"/containers/{successor}/json")[1]
    )
    engine.call("POST", "/containers/lone/stop")
    eventually(lambda: list_updates(engine)["lone"]["Status"] == "waits: the container is exited")
    release_file.touch()
    engine.docker("start", "lone")
    await_main("two")
    eventually(lambda: list_updates(engine)["lone"]["Status"] == "up to date")
    engine.docker("exec", "lone", "touch", "/data/after")
    engine.sampan("updates", "rollback", "--with-data", "lone")
    await_main("one")
    assert engine.docker("exec", "lone", "ls", "/data").stdout == "before\n"
    assert list_updates(engine)["lone"]["Status"].endswith("it was rolled back")
    saved = engine.call("GET", "/sampan/definitions")
    with running_engine(busybox=False) as other:
        digest = engine.call("GET", f"/images/{saved['Containers'][0]['ImageId']}/json")[
            "RepoDigests"
        ][0]
        other.docker("pull", digest)
        other.call(
            "POST",
            "/sampan/definitions",
            {key: saved[key] for key in ("Volumes", "Containers", "Updates")},
        )
        assert list_updates(other)["lone"]["Status"].endswith("it was rolled back")


def test_a_tag_without_our_platform_is_skipped_and_an_unmatchable_rule_is_reported(
    engine, registry
):
    run(engine, "db", registry.release("db:16.4-bookworm", "one"), update="patch")
    image = registry.release("arch:1.0.0", "one")
    registry.release("arch:1.0.1", "ours")
    manifest = registry.manifests["arch/1.0.1"]
    entry = {"mediaType": json.loads(manifest)["mediaType"], "size": len(manifest)}
    entry |= {"digest": digest_of(manifest), "platform": {"os": "linux", "architecture": "s390x"}}
    kind = "application/vnd.oci.image.index.v1+json"
    index = json.dumps({"schemaVersion": 2, "mediaType": kind, "manifests": [entry]}).encode()
    registry.manifests["arch/1.0.2"] = registry.manifests[f"arch/{digest_of(index)}"] = index
    run(engine, "arch", image, update="patch")
    eventually(lambda: engine.inspect("arch")["Config"]["Image"].endswith(":1.0.1"))
    assert list_updates(engine)["db"]["Status"].endswith("16.4-bookworm; minor would")


def test_two_versions_of_replicas_never_write_to_one_volume(engine, registry, tmp_path):
    def release(word, then="while :; do echo {} >> /log/all; usleep 50000; done"):
        return registry.release("twins:latest", word, then.format(word))

    def is_settled(status):
        rows = engine.call("GET", "/sampan/updates")
        return (
            all(status in row["Status"] for row in rows)
            and len(engine.call("GET", "/containers/json")) == 2
        )

    labels = {
        "org.sampan.update": "digest",
        "org.sampan.update.snapshot": "false",
        "org.sampan.update.monitor": "3s",
    }
    service = {"image": release("a"), "command": "sh /main", "labels": labels, "scale": 2}
    service |= {"volumes": [f"{tmp_path}:/log"], "stop_signal": "KILL", "network_mode": "none"}
    engine.sampan(*write_project(tmp_path, {"twin": service}), "up", "-d")
    release("broken", "exit 3")
    eventually(lambda: is_settled("failed, not tried again"))
    release("b")
    eventually(lambda: "b" in (tmp_path / "all").read_text())
    engine.restart()
    eventually(lambda: is_settled("up to date"))
    written = (tmp_path / "all").read_text().split()
    assert written == sorted(written)


def test_a_rollback_reports_the_access_restriction_that_it_reverts(engine, tmp_path):
    for level in ("restart", "discover"):
        proxy = {
            "image": BUSYBOX,
            "command": "sleep 600",
            "stop_signal": "KILL",
            "network_mode": "none",
            "volumes": ["/var/run/docker.sock:/var/run/docker.sock"],
            "labels": {"org.sampan.socket": level},
        }
        words = write_project(tmp_path, {"proxy": proxy})
        engine.sampan(*words, "up", "-d")
    planned = engine.sampan(*words, "--dry-run", "rollback", check=False)
    assert "p-proxy-1 loses an access restriction: its socket" in planned.stderr


def test_containers_that_share_a_pid_namespace_are_updated_in_one_change(
    engine, registry, tmp_path
):
    labels = {"org.sampan.update": "digest", "org.sampan.update.monitor": "0s"}
    app = {"image": registry.release("pair:latest", "one"), "command": "sh /main", "labels": labels}
    app |= {"stop_signal": "KILL", "network_mode": "none"}
    words = write_project(tmp_path, {"app": app, "side": app | {"pid": "service:app"}})
    engine.sampan(*words, "up", "-d")
    former = engine.inspect("p-side-1")["Image"]
    registry.release("pair:latest", "two")
    eventually(
        lambda: re.search(
            "auto-update +app, side .* active", engine.sampan(*words, "history").stdout
        )
    )
    assert engine.inspect("p-side-1")["Image"] != former

"""Automatic updates that don't come to their end: half installed, denied, paused, renamed."""

import shlex

import pytest

from integration.engine.scenes import write_project
from integration.harness import eventually, running_engine
from integration.updates.test_automatic import Releasing, WithTags, list_updates

pytestmark = pytest.mark.timeout(180)

# The migration writes its version into the data; the service that is named fails at once.
MAIN = "[ $ROLE != migrate ] || echo {0} > /data/schema; [ $ROLE != {1} ] || exit 3; "
MAIN += "[ $ROLE = migrate ] || exec sleep 600"
QUICK = {"org.sampan.update.monitor": "300ms"}


class Denying(WithTags):
    def do_GET(self):  # noqa: N802 - the name in its base
        self.send_error(403)


@pytest.fixture(scope="module")
def eager_engine():
    with running_engine("--update-interval", "1s", "--recorder", "calm=1s") as running:
        yield running


@pytest.fixture
def engine(eager_engine):
    yield eager_engine
    eager_engine.remove_containers()


@pytest.fixture
def registry():
    with Releasing() as running:
        yield running


def find_problem(engine, beginning):
    problems = engine.call("GET", "/sampan/status")["Problems"]
    return next((problem for problem in problems if problem["Subject"].startswith(beginning)), None)


def read_word(engine, name):
    """Return the word of the release that a container runs, or "" if it doesn't run."""
    words = engine.docker("exec", name, "cat", "/main", check=False).stdout.split()
    return words[1].rstrip(";") if words else ""


def start_shop(engine, registry, folder):
    """Start `migrate`, then `worker`, then `web`, then `mail`, which all mount the same data."""
    image = registry.release("shop:1.1.0", "one", MAIN.format("one", "nobody"))
    labels = QUICK | {"org.sampan.update": "minor", "org.sampan.update.snapshot": "true"}
    watched = labels | {"org.sampan.update.monitor": "3s"}  # time to fail on a busy machine

    def serve(role, **more):
        service = {"image": image, "command": "sh /main", "environment": {"ROLE": role}}
        service |= {"volumes": [f"{folder}/data:/data"], "stop_signal": "KILL"}
        return service | {"network_mode": "none", **more}

    migrated = {"migrate": {"condition": "service_completed_successfully"}}
    services = {
        "migrate": serve("migrate"),
        "worker": serve("worker", labels=labels, depends_on=migrated),
        "web": serve("web", labels=watched, depends_on=["worker"]),
        "mail": serve("mail", labels=labels, depends_on=["web"]),
    }
    engine.sampan(*write_project(folder, services), "up", "-d")


def run_lone(engine, name, image, *more, monitor="300ms"):
    flags = ["-l", "org.sampan.update=digest", "-l", f"org.sampan.update.monitor={monitor}"]
    flags += ["--stop-signal", "KILL", "--network", "none", *more]
    engine.docker("run", "-d", "--name", name, *flags, image, "sh", "/main")


def test_a_partial_release_remains_a_problem_until_the_suggested_command_is_run(
    engine, registry, tmp_path
):
    start_shop(engine, registry, tmp_path)
    registry.release("shop:1.2.0", "two", MAIN.format("two", "web"))
    problem = eventually(lambda: find_problem(engine, "release of"), 60)
    assert "changed: worker; unchanged: mail, web" in problem["Text"]
    assert "the old code of mail, web runs on migrated data" in problem["Text"]
    assert problem["Command"] == "sampan compose -p p rollback --with-data"
    engine.restart()
    assert find_problem(engine, "release of")["Text"] == problem["Text"]
    assert find_problem(engine, "p/web")  # no "recovered with its old version"
    assert problem["Command"] in engine.sampan("why", "p/web").stdout
    engine.sampan(*shlex.split(problem["Command"])[1:])
    assert (tmp_path / "data/schema").read_text() == "one\n"
    assert {read_word(engine, f"p-{name}-1") for name in ("worker", "web", "mail")} == {"one"}
    eventually(lambda: not find_problem(engine, "release of"))


def test_a_failed_migration_remains_a_problem_until_a_release_completes(engine, registry, tmp_path):
    start_shop(engine, registry, tmp_path)
    registry.release("shop:1.2.0", "two", MAIN.format("two", "migrate"))
    problem = eventually(lambda: find_problem(engine, "release of"), 60)
    assert "runs on migrated data" in problem["Text"]
    assert problem["Command"] == "sampan compose -p p rollback --with-data"
    registry.release("shop:1.2.1", "three", MAIN.format("three", "nobody"))
    eventually(lambda: not find_problem(engine, "release of"), 60)
    eventually(lambda: read_word(engine, "p-mail-1") == "three")


def test_a_registry_that_denies_access_is_a_problem_while_it_does(engine, registry):
    run_lone(engine, "denied", registry.release("denied:latest", "one"))
    registry.serve_with(Denying)
    engine.restart()  # or a kept connection would still be served
    problem = eventually(lambda: find_problem(engine, "automatic update of denied"))
    engine.restart()
    assert find_problem(engine, "automatic update of denied")["Since"] == problem["Since"]
    registry.serve_with(WithTags)
    eventually(lambda: not find_problem(engine, "automatic update of denied"))


def test_a_container_paused_during_its_update_blocks_no_other_update(engine, registry):
    run_lone(engine, "slow", registry.release("slow:latest", "one"), monitor="1h")
    run_lone(engine, "other", registry.release("other:latest", "one"))
    successor = engine.inspect("slow")["Id"][:12] + "_slow"
    registry.release("slow:latest", "two")
    eventually(lambda: read_word(engine, successor) == "two")
    engine.docker("pause", "slow")
    registry.release("other:latest", "two")
    eventually(lambda: read_word(engine, "other") == "two")


def test_a_data_rollback_after_a_plain_rollback_keeps_the_old_version(engine, registry):
    run_lone(engine, "app", registry.release("app:latest", "one"), "-v", "/data")
    registry.release("app:latest", "two", "touch /data/migrated; exec sleep 600")
    eventually(lambda: read_word(engine, "app") == "two")
    eventually(lambda: list_updates(engine)["app"]["Status"] == "up to date")
    engine.sampan("updates", "rollback", "app")
    assert engine.docker("exec", "app", "ls", "/data").stdout == "migrated\n"
    for _ in range(2):
        engine.sampan("updates", "rollback", "--with-data", "app")
        assert read_word(engine, "app") == "one"
        assert engine.docker("exec", "app", "ls", "/data").stdout == ""
    assert list_updates(engine)["app"]["Status"].endswith("it was rolled back")


def test_rollback_history_and_bans_follow_a_rename(engine, registry):
    image = registry.release("wiki:latest", "one")
    run_lone(engine, "web", image, monitor="3s")
    registry.release("wiki:latest", "two")
    eventually(lambda: read_word(engine, "web") == "two")
    registry.release("wiki:latest", "broken", "exit 3")
    eventually(lambda: "not tried again" in list_updates(engine)["web"]["Status"])
    engine.docker("rename", "web", "wiki")
    flags = ["-l", "org.sampan.update=digest", "-l", "org.sampan.cooldown=1d"]
    stranger = engine.docker("create", "--name", "web", *flags, image).stdout.strip()
    rows = list_updates(engine)
    assert "not tried again" in rows["wiki"]["Status"]
    assert "cooldown" in rows["web"]["Status"]
    refused = engine.sampan("updates", "rollback", "web", check=False)
    assert "no update of web is on record" in refused.stderr
    engine.sampan("updates", "rollback", "wiki")
    assert read_word(engine, "wiki") == "one"
    assert engine.inspect("web")["Id"] == stranger

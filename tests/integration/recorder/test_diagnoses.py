"""Common mistakes on a real engine: the failing command or `why` names the cause and the fix."""

import json
import re
from pathlib import Path

import pytest

from faults import nights
from integration.dashboard.served import Served
from integration.harness import BUSYBOX, eventually
from support.ports import find_free_port

pytestmark = pytest.mark.timeout(300)

IDLE = "#!/bin/sh\ntrap exit TERM; sleep 600 & wait\n"
CRLF = IDLE.replace("\n", "\r\n")
CRLF_CAUSE = "Cause: /app/boot.sh has Windows line endings"
SLEEPER = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "SIGKILL"}
FAILING = {"image": BUSYBOX, "command": "false", "depends_on": ["db"]}


@pytest.fixture(scope="module")
def night():
    with nights.open_night() as opened:
        yield opened


@pytest.fixture
def engine(night):
    yield night.engine
    night.engine.remove_containers()


@pytest.fixture
def name(request):
    """A name for the test's container, image and project."""
    return re.sub(r"[\W_]", "", request.node.name)[-40:].lower()


@pytest.fixture
def build(engine, tmp_path, name):
    def build_image(script, mode=0o755):
        (tmp_path / "boot.sh").write_text(script)
        (tmp_path / "boot.sh").chmod(mode)
        dockerfile = f'FROM {BUSYBOX}\nWORKDIR /app\nCOPY boot.sh .\nCMD ["./boot.sh"]\n'
        (tmp_path / "Dockerfile").write_text(dockerfile)
        engine.sampan("build", "-t", name, tmp_path)
        return name

    return build_image


@pytest.fixture
def compose(engine, tmp_path, name):
    def run_compose(words, **services):
        file = tmp_path / "compose.yaml"
        project = {"services": services, "volumes": {"data": {}}, "networks": {"back": {}}}
        file.write_text(json.dumps(project))
        return engine.sampan("compose", "-p", name, "-f", file, *words.split(), check=False)

    return run_compose


def read_story(engine, subject):
    return engine.call("GET", f"/sampan/history?name={subject}")


def await_diagnosis(engine, subject, rule):
    """Wait until a rule applies, and return the output of `why`."""
    eventually(lambda: (read_story(engine, subject)["Diagnosis"] or {}).get("Rule") == rule)
    return engine.sampan("why", subject).stdout


def await_note(engine, subject, kind):
    """Wait for a note of this kind, check that no cause is claimed, and return `why`'s output."""
    eventually(lambda: kind in [note["Kind"] for note in read_story(engine, subject)["Notes"]])
    story = engine.sampan("why", subject).stdout
    assert "Fix:" not in story
    return story


def connect(host, port):
    """Return a service that connects once, and reports the address as client libraries do."""
    script = f'error=$$(nc {host} {port} 2>&1); echo "{host}:{port}: $$error"; exit 1'
    return FAILING | {"command": ["sh", "-c", script], "dns": "127.0.0.1"}


def list_problems(engine):
    return [problem["Subject"] for problem in engine.call("GET", "/sampan/status")["Problems"]]


@pytest.mark.parametrize("client", ["docker", "sampan"])
def test_failed_run_keeps_dockers_error_and_is_no_problem(engine, build, name, client):
    image = build(IDLE, mode=0o644)
    result = getattr(engine, client)("run", "-d", "--rm", "--name", name, image, check=False)
    assert result.returncode == 126
    assert "permission denied: unknown (/app/boot.sh is not executable; run" in result.stderr
    story = await_diagnosis(engine, name, "not-executable")
    assert story.startswith(f"{name} failed to start at ")
    assert "`chmod +x boot.sh`" in story
    assert name not in list_problems(engine)


def test_service_that_a_deploy_left_down_raises_an_alert(night, engine, build, compose, name):
    web = {"image": build(IDLE, mode=0o644)}
    assert "is not executable" in compose("up -d", web=web).stderr
    assert f"{name}/web" in list_problems(engine)
    assert "Fix: run `chmod +x boot.sh`" in night.inbox.await_one(f"{name}/web")["text"]
    build(IDLE)
    assert compose("up -d", web=web).returncode == 0
    assert read_story(engine, f"{name}/web")["Diagnosis"] is None


def test_line_endings_are_diagnosed_although_the_container_is_removed(engine, build, name):
    result = engine.sampan("run", "--rm", "--name", name, build(CRLF), check=False)
    assert CRLF_CAUSE in result.stderr
    assert "run it again without --rm" in await_diagnosis(engine, name, "crlf")


def test_compose_up_shows_the_cause_of_an_exit(build, compose):
    assert CRLF_CAUSE in compose("up", web={"image": build(CRLF)}).stderr


def test_first_rolling_deploy_shows_the_cause_of_a_failed_start(build, compose):
    web = {"image": build(IDLE, mode=0o644)}
    assert "is not executable" in compose("up -d --rolling", web=web).stderr


@pytest.mark.parametrize("up", ["up -d", "up -d --rolling"])
def test_compose_up_shows_the_cause_of_a_failed_dependency(build, compose, up):
    web = SLEEPER | {"depends_on": {"migrate": {"condition": "service_completed_successfully"}}}
    assert CRLF_CAUSE in compose(up, web=web, migrate={"image": build(CRLF)}).stderr


def test_failed_update_shows_the_cause(engine, build, compose, name):
    web = {"image": build(IDLE), "healthcheck": {"test": "pidof sleep"}}
    compose("up -d", web=web)
    build(CRLF)
    assert CRLF_CAUSE in compose("up -d --rolling", web=web).stderr
    assert "failed to update" in await_diagnosis(engine, f"{name}/web", "crlf")


def test_mount_that_hides_the_command(engine, build, tmp_path):
    result = engine.docker("run", "-v", f"{tmp_path}/empty:/app", build(IDLE), check=False)
    assert result.returncode == 127
    assert "the mount at /app hides the image's /app/boot.sh" in result.stderr


def test_port_conflict_names_the_container_until_a_start_succeeds(engine, name):
    publish = f"--publish=127.0.0.1:{find_free_port()}:80"
    engine.start_idle("holder", publish)
    result = engine.docker("run", "--name", name, publish, BUSYBOX, "true", check=False)
    assert result.returncode == 125
    assert "port is already allocated (container holder already publishes" in result.stderr
    assert name not in list_problems(engine)
    engine.docker("rm", "-f", "holder")
    engine.docker("start", "-a", name)
    assert read_story(engine, name)["Diagnosis"] is None


def test_listener_on_loopback(engine, name):
    server = BUSYBOX, "httpd", "-f", "-p", "127.0.0.1:80"
    engine.docker("run", "-d", "--name", name, "-p", "127.0.0.1::80", *server)
    assert "listen on 0.0.0.0:80" in await_diagnosis(engine, name, "loopback")


def test_mount_of_another_owner(engine, name, tmp_path):
    flags = "--name", name, "-u", "1000:1000", "-v", f"{tmp_path}/data:/data"
    assert (
        "cause" not in engine.sampan("run", *flags, BUSYBOX, "touch", "/data/x", check=False).stderr
    )
    story = await_diagnosis(engine, name, "mount-owner")
    assert "Likely cause: user 1000 cannot write to the mount at /data" in story


def test_empty_mount_over_the_application_is_not_blamed_on_its_owner(engine, build, name, tmp_path):
    flags = "--name", name, "-u", "1000", "-v", f"{tmp_path}/typo:/app"
    engine.docker("run", *flags, build(IDLE), "sh", "/app/boot.sh", check=False)
    assert "hides the image's files in /app" in await_diagnosis(engine, name, "empty-mount")


def test_dashboard_shows_the_diagnosis_as_text(engine, build, name, tmp_path):
    engine.docker("run", "--name", name, build("#!/bin/<i>\n"), check=False)
    with Served(engine.host, tmp_path) as served:
        assert "needs the interpreter /bin/<i>," in served.read(f"service?name={name}")


def test_localhost_as_database_host(engine, compose, name):
    web = connect("127.0.0.1", 3306) | {
        "environment": {"DATABASE_URL": "mysql://shop:hunter2@localhost/shop"}
    }
    compose("up -d", web=web, db=SLEEPER | {"expose": [3306]})
    story = await_diagnosis(engine, f"{name}/web", "localhost")
    assert "change the host in DATABASE_URL to db" in story
    assert "hunter2" not in story


def test_dependency_on_another_network(engine, compose, name):
    compose("up -d", web=connect("db", 3306), db=SLEEPER | {"networks": ["back"]})
    assert "web and db share no network" in await_diagnosis(engine, f"{name}/web", "network")


def test_exit_before_the_dependency_is_ready(engine, compose, name):
    compose("up -d", web=connect("db", 3306), db=SLEEPER | {"expose": [3306]})
    assert "add a `healthcheck` to db" in await_diagnosis(engine, f"{name}/web", "start-order")


@pytest.mark.parametrize("between", ["ps", "down"])
def test_changed_password_is_reported_until_it_is_restored(engine, compose, name, between):
    def deploy(password):
        environment = {"environment": {"MYSQL_PASSWORD": password}}
        services = {"db": SLEEPER | environment | {"volumes": ["data:/var/lib/mysql"]}}
        compose(between, **services)
        compose("up -d", web=FAILING | environment, **services)
        engine.docker("wait", f"{name}-web-1")
        return engine.sampan("why", f"{name}/web").stdout

    assert "of db changed" not in deploy("hunter1")
    story = deploy("hunter2")
    assert "Note: MYSQL_PASSWORD of db changed" in story
    assert re.search("was updated to new settings by .*, which changed MYSQL_PASSWORD in", story)
    assert "hunter" not in story
    assert "of db changed" not in deploy("hunter1")


def test_ignored_stop_signal(engine, name):
    engine.docker("run", "-d", "--name", name, BUSYBOX, "sleep", "600")
    engine.docker("stop", "-t", "1", name)
    story = await_diagnosis(engine, name, "stop-signal")
    assert "was killed because it did not exit within 1 s" in story


def test_exec_without_a_shell(engine, name):
    engine.docker("run", "-d", "--name", name, BUSYBOX, "sleep", "600")
    result = engine.docker("exec", name, "bash", check=False)
    assert "use /bin/sh instead" in result.stdout
    engine.docker("exec", name, "rm", "/bin/sh")
    result = engine.docker("exec", name, "sh", check=False)
    assert result.returncode == 127
    assert f"the image has no shell; `sampan debug {name}`" in result.stdout


def test_up_warns_of_a_modified_source_until_the_next_build(build, compose, tmp_path):
    web = {"image": build(IDLE), "build": "."}
    (tmp_path / "notes.txt").write_text("is not copied")
    assert "--build" not in compose("up -d", web=web).stderr
    (tmp_path / "boot.sh").touch()
    assert "boot.sh was modified after the image was built" in compose("up -d", web=web).stderr
    mounted = web | {"volumes": [".:/app"]}
    assert "--build" not in compose("--dry-run up -d", web=mounted).stderr
    build(IDLE)  # entirely from the cache
    assert "--build" not in compose("up -d", web=web).stderr


def test_unrelated_crash_is_not_blamed_on_a_starting_database(engine, compose, name):
    script = "nc db 3306; echo 'Error: no module'; seq 300 | sed 's/^/  at /'; exit 1"
    web = FAILING | {"command": ["sh", "-c", f"exec 2>&1; {script}"]}
    compose("up -d", web=web, db=SLEEPER | {"expose": [3306]})
    engine.docker("wait", f"{name}-web-1")
    story = await_note(engine, f"{name}/web", "peer")
    assert story.index("│ Error: no module") < story.index(
        "Note: it looked up db, which was listening on no"
    )
    assert "Start it again" not in story


def test_failed_update_retains_the_new_containers_lookups(engine, compose, name):
    compose("up -d", web=SLEEPER, db=SLEEPER)
    compose(
        "up -d --rolling", web=connect("dbb", 1) | {"healthcheck": {"test": "false"}}, db=SLEEPER
    )
    story = await_note(engine, f"{name}/web", "lookup")
    assert '"dbb", which did not resolve; similar names on its networks: db' in story
    assert "(new container) exited with status 1" in story
    engine.sampan("trash", "empty", "-f")
    assert "it looked up a name," in engine.sampan("why", f"{name}/web").stdout


def test_running_container_with_failed_connections_shows_its_log(engine, name):
    engine.docker("run", "-d", "--name", name, BUSYBOX, "sh", "-c", "nc 127.0.0.1 1; sleep 600")
    eventually(lambda: "Connection refused" in await_note(engine, name, "connections"))


def test_shell_without_input(engine, name):
    engine.docker("run", "--name", name, BUSYBOX)
    story = await_note(engine, name, "stdin")
    assert """From the image's CMD: ["sh"]""" in story
    assert "Start it again" not in story


def is_in_host_namespaces():
    has_host_network = Path("/proc/sys/net/core/netdev_max_backlog").exists()
    inodes = [Path("/proc/self/ns", kind).stat().st_ino for kind in ("pid", "user")]
    return has_host_network and inodes == [0xEFFFFFFC, 0xEFFFFFFD]


@pytest.mark.skipif(not is_in_host_namespaces(), reason="a nested engine gets no task statistics")
@pytest.mark.parametrize(("ending", "is_left"), [("true", True), ("kill $!; wait", False)])
def test_a_process_left_in_the_background_is_named(engine, name, ending, is_left):
    script = f"/bin/sleep 600 & until grep -q sleep /proc/$!/comm; do :; done; {ending}"
    engine.docker("run", "--name", name, BUSYBOX, "sh", "-c", script)
    story = engine.sampan("why", name).stdout
    assert ("left sleep in the background" in story) == is_left, story


def test_missing_health_check_program(engine, name):
    engine.start_idle(
        name, "--health-cmd", "curl -f localhost || exit 1", "--health-interval=100ms"
    )
    assert "runs curl, which the container does not have" in await_note(
        engine, name, "health-check"
    )


def test_created_mount_source_and_hidden_files(engine, build, name, tmp_path):
    engine.docker(
        "run", "--name", name, "-v", f"{tmp_path}/typo:/app", build(IDLE), "false", check=False
    )
    story = await_note(engine, name, "created-source")
    assert "the mount at /app hides the image's boot.sh" in story


def test_why_prefers_the_project_of_the_current_directory(
    engine, compose, name, tmp_path, monkeypatch
):
    compose("up -d", web=SLEEPER)
    engine.sampan(
        "compose",
        "-p",
        "other",
        "-f",
        tmp_path / "compose.yaml",
        "--project-directory",
        "/usr",
        "create",
    )
    assert "may mean" in engine.sampan("why", "web", check=False).stderr
    monkeypatch.chdir(tmp_path)
    assert engine.sampan("why", "web").stdout.startswith(f"{name}/web ")


def test_service_name_may_be_a_prefix_of_several_container_ids(engine, compose, name):
    prefixes = set()
    while (prefix := engine.docker("create", BUSYBOX).stdout[0]) not in prefixes:
        prefixes.add(prefix)
    compose("create", **{prefix: SLEEPER})
    assert engine.sampan("why", prefix).stdout.startswith(f"{name}/{prefix} ")
    assert "Multiple IDs" not in engine.sampan("alerts", "dismiss", prefix, check=False).stderr


def test_alert_omits_a_command_line_that_the_runtime_quotes(night, compose, name):
    assert (
        "hunter2" in compose("up -d", web={"image": BUSYBOX, "command": ["serve hunter2"]}).stderr
    )
    assert "hunter2" not in json.dumps(night.inbox.await_one(f"{name}/web"))

"""Every way to get a container keeps its allowlist, or is refused."""

import json
import os
import signal
import subprocess
import time

import pytest

from integration.dashboard.served import Served
from integration.egress.internet import EVIL, fetch, label
from integration.harness import BUSYBOX, SAMPAN, eventually
from support.programs import program

pytestmark = pytest.mark.timeout(300)

PROBE = fetch(EVIL, "evil.test", "api.test")
NET_RAW = 1 << 13


def read_report(server, name):
    return json.loads(server.sampan("egress", "--format", "json", name).stdout)


def probe(server, name):
    server.docker("exec", name, "sh", "-c", PROBE)
    return server.internet.take_requests()


def write_project(directory, **settings):
    web = {"image": BUSYBOX, "command": "sleep 600", "stop_signal": "KILL", **settings}
    project = {"name": directory.name.lower(), "services": {"web": web}}
    project["x-sampan"] = {"update": {"order": "atomic", "monitor": "200ms", "drain": "0s"}}
    (directory / "compose.yaml").write_text(json.dumps(project))
    return "compose", "-f", directory / "compose.yaml"


def test_the_suggestion_of_an_audit_allows_exactly_what_was_recorded(server, internet):
    used = ["api.test", "twin.test", "nas.cdn.test:8080"]
    server.start_idle("audited", label("audit"))
    server.docker("exec", "audited", "sh", "-c", fetch(*used))
    suggestion = "api.test:80,nas.cdn.test:8080,twin.test:80"
    assert f'org.sampan.egress: "{suggestion}"' in server.sampan("egress", "audited").stdout
    server.remove_containers()

    server.start_idle("audited", label(suggestion))
    server.docker("exec", "audited", "sh", "-c", fetch(*used, "evil.test", "evil.test", EVIL))
    assert internet.requests == used * 2
    statuses = {
        row["Destination"]: row["Status"] for row in read_report(server, "audited")["Destinations"]
    }
    blocked = {"evil.test": "blocked", f"{EVIL}:80": "blocked"}
    assert statuses == dict.fromkeys(suggestion.split(","), "allowed") | blocked
    until = f"--until={time.time():.6f}"  # Docker's client rounds a duration down to a second
    filters = ("--since=1h", until, "-f=event=egress", "-f=container=audited")
    events = server.docker("events", *filters, "--format={{.Actor.Attributes.destination}}")
    assert events.stdout.split() == ["evil.test", EVIL]
    assert "audited" not in server.sampan("status", check=False).stdout


def test_why_and_the_dashboard_name_a_block_that_preceded_a_crash(server, tmp_path):
    server.docker("run", "-d", "--name=crash", label("none"), BUSYBOX, "wget", "http://evil.test")
    server.wait_for("crash", "exited")
    eventually(lambda: "egress allowlist blocked evil.test" in server.sampan("why", "crash").stdout)
    with Served(server.host, tmp_path) as dashboard:
        assert "evil.test blocked" in dashboard.read("service?name=crash")
    server.start_idle("free")
    assert "free has no egress allowlist" in server.sampan("egress", "free").stdout


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ("--privileged", "with --privileged"),
        ("--cap-add net_raw", "with NET_RAW"),
        ("--cap-add CAP_NET_ADMIN", "with NET_ADMIN"),
        ("--cap-add ALL", "with --cap-add ALL"),
        ("--network host", "with --network host"),
        ("--pid host", "--pid"),
        ("-v /var/run/docker.sock:/s", "the engine's socket"),
        ("-v /:/host:ro", "its mount of /"),
        ("--annotation run.oci.handler=krun", "run.oci.handler"),
        ("-l org.sampan_egress=none", "restricts nothing"),
    ],
)
def test_a_bypass_is_refused(server, options, reason):
    result = server.docker("create", label("none"), *options.split(), BUSYBOX, check=False)
    assert result.returncode
    assert reason in result.stderr


def test_sidecars_and_debug_share_the_rules_and_have_no_raw_sockets(server, internet):
    socket = ("-v", "/var/run/docker.sock:/s", "-l", "org.sampan.socket=discover")
    server.start_idle("web", label("api.test"), *socket)
    server.start_idle("free")
    script = f"{PROBE}; grep CapBnd /proc/self/status"
    for result in (
        server.run_script(script, "--network=container:web"),
        server.sampan("debug", "web", "sh", "-c", script),
    ):
        assert not int(result.stdout.split()[-1], 16) & NET_RAW
    assert internet.requests == ["api.test"] * 2
    for options, reason in (
        (("--network=container:web", "--cap-add=NET_ADMIN"), "could bypass"),
        (("--network=container:web", label("none")), "set org.sampan.egress on web"),
        (("--network=container:free", label("none")), "set org.sampan.egress on free"),
        (("-e", "org.sampan.egress=none"), "restricts nothing inside the environment"),
    ):
        assert reason in server.run_script("true", *options, check=False).stderr


def test_updates_undo_and_restores_keep_the_list_and_a_rollback_names_its_loss(server, tmp_path):
    web = f"{tmp_path.name}-web-1"
    server.sampan(*write_project(tmp_path), "up", "-d")
    compose = write_project(tmp_path, labels={"org.sampan.egress": "api.test"})
    server.sampan(*compose, "up", "-d")
    assert probe(server, web) == ["api.test"]
    server.sampan("backup", "--to", tmp_path / "backups", timeout=200)
    server.restart()
    result = server.sampan(*compose, "rollback")
    assert "egress allowlist no longer applies" in result.stdout + result.stderr
    assert probe(server, web) == [EVIL, "evil.test", "api.test"]

    server.sampan(*compose, "down")
    server.sampan("restore", "--project", tmp_path.name, timeout=200)
    assert probe(server, web) == ["api.test"]
    server.sampan("rm", "-f", web)
    server.sampan("undo")
    server.sampan("start", web)
    assert probe(server, web) == ["api.test"]


@pytest.mark.parametrize(
    "settings",
    [{"deploy": {"labels": {"org.sampan.egress": "none"}}}, {"x-sampan": {"egress": "none"}}],
)
def test_both_compose_clients_refuse_a_misplaced_label(server, tmp_path, settings):
    compose = write_project(tmp_path, **settings)
    environment = {**os.environ, "DOCKER_HOST": server.host}
    for client in ([SAMPAN, "compose"], [program("docker-compose")]):
        command = [*client, *compose[1:], "up", "-d"]
        result = subprocess.run(
            command, env=environment, capture_output=True, text=True, check=False
        )
        assert "restricts nothing under" in result.stderr
    assert server.call("GET", "/containers/json?all=1") == []


def test_a_pre_start_hook_has_the_list_of_its_service(server, internet, tmp_path):
    hooks = [{"command": ["sh", "-c", f"{PROBE}; true".replace("$", "$$")]}]
    compose = write_project(tmp_path, labels={"org.sampan.egress": "api.test"}, pre_start=hooks)
    environment = {**os.environ, "DOCKER_HOST": server.host}
    for client in ([program("docker-compose")], [SAMPAN, "compose"]):
        server.remove_containers()
        subprocess.run([*client, *compose[1:], "up", "-d"], env=environment, check=True)
        assert internet.take_requests() == ["api.test"]
    server.sampan(*write_project(tmp_path, pre_start=hooks), "up", "-d")
    assert internet.requests == [EVIL, "evil.test", "api.test"]


def test_the_label_is_refused_on_a_network(server):
    result = server.docker("network", "create", "--label=org.sampan.egress=none", "n", check=False)
    assert "restricts nothing on a network" in result.stderr


def test_jobs_and_restarts_after_a_crash_are_restricted_from_the_first_packet(server, internet):
    server.sampan("job", "create", label("api.test"), "sync", BUSYBOX, "sh", "-c", PROBE)
    script = f"{PROBE}; exec sleep 600"
    server.docker(
        "run",
        "-d",
        "--name=web",
        "--restart=always",
        label("api.test"),
        BUSYBOX,
        "sh",
        "-c",
        script,
    )
    eventually(lambda: "api.test" in internet.requests)
    pid = server.read_state("web")["Pid"]
    server.stop(signal.SIGKILL)
    os.kill(pid, signal.SIGKILL)
    server.start()
    server.sampan("job", "run", "sync")
    eventually(lambda: internet.requests.count("api.test") == 3)
    assert set(internet.requests) == {"api.test"}

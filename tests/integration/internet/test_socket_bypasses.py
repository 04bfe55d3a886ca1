"""Ways round a restricted socket: new containers are refused, those that exist are problems."""

import subprocess
import time

import pytest

from integration.harness import BUSYBOX, eventually
from integration.internet.servers import Server
from integration.internet.test_sockets import MOUNT, PLACE, SECRET, ask, find_inside, read_level
from released.versions import find_program
from support.programs import TOOLS

pytestmark = pytest.mark.timeout(240)

LABEL = ("-l", "org.sampan.socket=discover")
PROC = ("-v", "/proc:/host/proc:ro")
COLON = ("-l", "org.sampan.socket:discover")
PROJECT = """
services:
  proxy:
    image: busybox
    command: [sleep, 1d]
    stop_signal: KILL
    network_mode: none
    environment: {{VERSION: "{version}"}}
    volumes: ["/var/run/docker.sock:/var/run/docker.sock"]
    {guard}
"""
UNDER_DEPLOY = "deploy: {labels: [org.sampan.socket=discover]}"
# The flags of the containers that an earlier version has made, and the level that each has.
OLD = {
    "monitor": ((*MOUNT, *LABEL, *PROC), "discover"),
    "heir": (("--volumes-from", "monitor"), "full"),
    "colon": ((*MOUNT, *COLON), "full"),
    "stray": ((*MOUNT, "-e", LABEL[1]), "full"),
    "slip": ((*MOUNT, "-l", "org.sampan_socket=discover"), "full"),
}


def compose(server, project, guard, *, client="sampan", version=1):
    file = server.home / f"{project}.yaml"
    file.write_text(PROJECT.format(guard=guard, version=version))
    words = ("-p", project, "-f", file, "up", "-d")
    if client == "sampan":
        return server.sampan("compose", *words, check=False)
    environment = {"DOCKER_HOST": server.host, "DOCKER_CONFIG": server.home / "client"}
    command = [TOOLS / "docker-compose", *words]
    return subprocess.run(command, env=environment, capture_output=True, text=True, check=False)


def list_problems(server):
    problems = server.call("GET", "/sampan/status")["Problems"]
    return {fact["Subject"].removeprefix("socket of ") for fact in problems}


@pytest.fixture(scope="module")
def server():
    """An engine that was upgraded while containers with gaps ran."""
    made = Server()
    made.socket = made.home / "api"  # the name of an engine's socket may be any
    made.host = f"unix://{made.socket}"
    today = made.command
    made.command = (str(find_program("42acd119")),)
    with made.running():
        made.docker("swarm", "init", "--advertise-addr", made.visitor.router)
        for name, (flags, _) in OLD.items():
            made.start_idle(name, "--stop-signal=KILL", *flags)
        made.start_idle("proxy", *MOUNT, *LABEL)
        made.sampan("job", "create", *COLON, "nightly", BUSYBOX, "true")
        create_service(made, "old", "--container-label", COLON[1], check=True)
        assert compose(made, "old", UNDER_DEPLOY, client="docker").returncode == 0
        assert compose(made, "plain", "", client="docker").returncode == 0
        made.change_command(today)
        yield made
        made.docker("swarm", "leave", "--force")


def create_service(server, name, *flags, check=False):
    words = ("-d", "--no-resolve-image", "--name", name, "--stop-signal=KILL", *flags)
    return server.docker("service", "create", *words, BUSYBOX, "sleep", "1d", check=check)


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ((*MOUNT, *LABEL, *PROC), "its mount of /proc"),
        ((*MOUNT, *LABEL, "-v", "/proc/1:/first"), "its mount of /proc/1"),
        ((*MOUNT, *LABEL, "-v", "/var/log/jail:/jail"), "its mount of /var/log/jail"),
        ((*LABEL, "--mount", "dst=/p,volume-opt=type=proc,volume-opt=device=proc"), "type proc"),
        ((*MOUNT, *LABEL, "--volumes-from", "monitor"), "its mount of /proc"),
        ((*MOUNT, *LABEL, "--security-opt", "systempaths=unconfined"), "through systempaths"),
        ((*MOUNT, *LABEL, "--device", "/var/log/disk"), "through --device /var/log/disk"),
        ((*MOUNT, *LABEL, "--device-cgroup-rule", "b *:* rwm"), "the device rule"),
        (("--volumes-from", "proxy:ro"), "add the label org.sampan.socket=discover"),
        ((*MOUNT, "--pid", "container:proxy"), "the restricted container proxy can reach"),
        ((*MOUNT, "-l", f"a=true,{LABEL[1]}"), 'inside the label "a"'),
        ((*MOUNT, "-e", LABEL[1]), "inside the environment"),
        ((*MOUNT, "--annotation", LABEL[1]), "inside the annotations"),
        ((*MOUNT, *COLON), "write org.sampan.socket=LEVEL"),
        ((*MOUNT, "-l", "org.sampan-socket=watch"), "write org.sampan.socket=LEVEL"),
    ],
)
def test_a_new_container_that_could_bypass_the_restriction_is_refused(server, flags, reason):
    server.shell("mkdir -p /var/log/jail/proc; mount -t proc proc /var/log/jail/proc")
    server.shell("test -e /var/log/disk || mknod /var/log/disk b 240 0")
    done = server.docker("create", *flags, BUSYBOX, check=False)
    assert done.returncode
    assert reason in done.stderr


def test_a_container_without_a_bypass_is_accepted(server):
    server.start_idle("companion", "--volumes-from", "proxy", *LABEL, "-v", "/proc/meminfo:/memory")
    assert read_level(find_inside(server, "companion")) == "discover"
    server.run_script("true", "--volumes-from", "proxy", "-v", f"{PLACE}:/asked.sock")
    server.run_script("true", *MOUNT, *LABEL, "--device", "/dev/null:/dev/gpu")
    server.run_script("true", *MOUNT, "-e", "SAMPAN_SOCKET=/run/x", "-l", "at=/run/sampan.sock")
    server.run_script("true", "-e", LABEL[1])
    server.run_script("true", "--pid", "container:proxy")


def test_a_symlink_to_proc_created_later_keeps_the_container_from_starting(server):
    server.docker(
        "create", "--name", "later", *MOUNT, *LABEL, "-v", "/var/log/later:/data", BUSYBOX
    )
    server.shell("ln -s /proc /var/log/later")
    assert "the host's processes" in server.docker("start", "later", check=False).stderr


@pytest.mark.parametrize("client", ["sampan", "docker"])
@pytest.mark.parametrize(
    "guard",
    [
        UNDER_DEPLOY,
        "labels:\n      - traefik.enable=true\n        org.sampan.socket=discover",
        "x-sampan: {socket: discover}",
        'labels: ["org.sampan.socket: discover"]',
    ],
)
def test_a_malformed_restriction_in_a_compose_file_is_refused(server, client, guard):
    for project in ("new", "plain"):
        done = compose(server, project, guard, client=client, version=2)
        assert done.returncode
        assert "restricts nothing" in done.stderr
    assert server.inspect("plain-proxy-1")["State"]["Running"]


def test_jobs_and_services_are_refused_when_they_are_made(server):
    for flags in (COLON, (*LABEL, *PROC), ("--volumes-from", "proxy")):
        done = server.sampan("job", "create", *flags, "new", BUSYBOX, check=False)
        assert "org.sampan.socket" in done.stderr
    proc = ("--container-label", LABEL[1], "--mount", "type=bind,src=/proc,dst=/host/proc")
    stray = ("-e", LABEL[1], "--mount", f"type=bind,src={PLACE},dst={PLACE}")
    for flags in (COLON, ("--container-label", COLON[1]), proc, stray):
        assert "org.sampan.socket" in create_service(server, "new", *flags).stderr


def test_discover_shows_no_command_of_a_container_that_cannot_start(server):
    command = f"redis --requirepass {SECRET}"
    dump = ("-l", f"org.sampan.backup.dump={command}")
    server.docker("run", "-d", "--name", "word", *dump, BUSYBOX, command, check=False)
    create_service(server, "word", "--entrypoint", f"'{command}'", "--restart-condition=none")
    eventually(
        lambda: any(
            SECRET in task["Status"].get("Err", "") for task in server.call("GET", "/tasks")
        )
    )
    path = server.sampan("socket", "create", "healer", "--for", "restart").stdout.strip()
    requests = ["POST /containers/word/start", "GET /containers/word/json", "GET /tasks"]
    requests += ["GET /containers/json?all=1", f"GET /events?since=1&until={time.time()}"]
    for request in requests:
        status, whole = ask(server.socket, request)
        assert SECRET in whole, request
        assert ask(path, request)[0] == status
        assert SECRET not in ask(path, request)[1], request
    server.docker("service", "rm", "word")
    server.docker("rm", "word")


def test_existing_containers_keep_running_and_are_reported_as_problems(server):
    eventually(lambda: list_problems(server) >= {*OLD, "old/proxy", "old"})
    assert list_problems(server).isdisjoint({"proxy", "plain/proxy"})
    eventually(lambda: "its mount of /proc" in server.sampan("status", check=False).stdout)
    server.docker("restart", *OLD)
    server.sampan("job", "run", "nightly")
    server.docker("service", "update", "--force", "-d", "old")
    rolling = f"{UNDER_DEPLOY}\n    x-sampan: {{update: {{monitor: 10ms}}}}"
    for version, client in enumerate(("sampan", "docker"), 2):
        done = compose(server, "old", rolling, client=client, version=version)
        assert done.returncode == 0, done.stderr
        assert f"VERSION={version}" in server.inspect("old-proxy-1")["Config"]["Env"]

    copied = server.inspect("slip")  # as an updater makes it again
    server.docker("rm", "-f", "slip")
    request = {**copied["Config"], "HostConfig": copied["HostConfig"]}
    server.call("POST", "/containers/create?name=slip", request)

    saved = server.call("GET", "/sampan/definitions?" + "&".join(f"container={n}" for n in OLD))
    server.docker("rm", "-f", *OLD)
    eventually(lambda: list_problems(server).isdisjoint(OLD))
    server.restart()
    server.call("POST", "/sampan/definitions", saved)
    server.docker("start", *OLD)
    for name, (_, level) in OLD.items():
        assert read_level(find_inside(server, name)) == level
    eventually(lambda: list_problems(server) >= {*OLD, "old/proxy", "job nightly"})

    heir = server.call("GET", "/sampan/definitions?container=heir")
    server.docker("rm", "-f", "heir", "monitor")  # it keeps the mounts of a source that is gone
    server.call("POST", "/sampan/definitions", heir)
    server.docker("start", "heir")

    worse = f"{UNDER_DEPLOY}\n    labels: [orgsampan.socket=watch]"
    assert "restricts nothing" in compose(server, "old", worse).stderr
    assert compose(server, "old", "labels: [org.sampan.socket=discover]").returncode == 0
    assert read_level(find_inside(server, "old-proxy-1")) == "discover"
    eventually(lambda: "old/proxy" not in list_problems(server))

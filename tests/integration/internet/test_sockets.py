"""Restricted sockets: every route at every level, what answers reveal, and a socket's life."""

import json
import re
import signal
import socket
import sys
import time
from contextlib import closing, suppress
from pathlib import Path

import pytest

from integration.harness import BUSYBOX, UnixConnection, eventually
from integration.internet.servers import Server
from sampan.server.restricted.levels import MIN_LEVEL_BY_ROUTE

pytestmark = pytest.mark.timeout(180)

LEVELS = ("discover", "watch", "restart", "diagnose")
SECRET = "s3cret-canary"
PLACE = "/var/run/docker.sock"
MOUNT = ("-v", f"{PLACE}:{PLACE}")
# The daemon, which also writes down the routes that it really has.
NOTING_ROUTES = """
import sys
from pathlib import Path
from sampan.cli.main import entry
from sampan.server.routes import RouteTable
make = RouteTable.__init__
def note(table, routes):
    lines = "".join(f"{route.method} {route.template}\\n" for route in routes)
    Path(sys.argv[3]).with_name("routes").write_text(lines)
    make(table, routes)
RouteTable.__init__ = note
sys.exit(entry())
"""


def ask(path, request, body=None):
    """Return status and text of the answer to `METHOD /target` at a socket."""
    with closing(UnixConnection(Path(path))) as connection:
        connection.request(*request.split(), body)
        answer = connection.getresponse()
        return answer.status, answer.read().decode(errors="replace")


def find_inside(server, name):
    """Return a path to the socket as the container has it."""
    return Path(f"/proc/{server.inspect(name)['State']['Pid']}/root{PLACE}")


def read_level(path):
    """Return the level that a socket names in a refusal; "full" if it refuses nothing."""
    with suppress(OSError):
        status, said = ask(path, "GET /system/df?type=volume")
        return re.search(r"has the level (\w+)", said)[1] if status == 403 else "full"
    return ""


@pytest.fixture(scope="module")
def server():
    made = Server("--no-proxy", SECRET)
    made.command = (sys.executable, "-c", NOTING_ROUTES)
    with made.running():
        yield made


@pytest.fixture(scope="module")
def sockets(server):
    return {
        level: server.sampan("socket", "create", level, "--for", level).stdout.strip()
        for level in LEVELS
    }


@pytest.fixture(scope="module")
def routes(server):
    server.call("GET", "/volumes")  # waits for the late routes
    return (server.home / "routes").read_text().splitlines()


def test_every_route_requires_its_minimum_access_level(sockets, routes):
    assert len(routes) > 140
    assert set(MIN_LEVEL_BY_ROUTE) <= set(routes)
    for route in routes:
        request = re.sub(r"\{.*?\}", "nothing", route) + "?until=1"
        needed = MIN_LEVEL_BY_ROUTE.get(route)
        for level, path in sockets.items():
            status, said = ask(path, request)
            if needed in {level, "discover"} or (needed == "watch" and level != "discover"):
                assert status in {200, 404, 503}, (request, level, said)
            else:
                assert status == 403, (request, level)
                needs = f"the level {needed}" if needed else "the full socket"
                assert f"needs {needs}" in said or route.startswith("HEAD")


def test_only_three_routes_change_anything():
    changing = {route for route in MIN_LEVEL_BY_ROUTE if not route.startswith(("GET", "HEAD"))}
    assert changing == {f"POST /containers/{{id}}/{verb}" for verb in ("start", "stop", "restart")}


def test_path_spelling_cannot_bypass_the_restriction(server, sockets):
    server.start_idle("box")
    targets = ["/v1.24/containers/box/archive?path=/json", "/containers/box%2Fexport"]
    targets += [
        "/containers/json/../box/export",
        "/containers/box/%65xport",
        "//containers/box/top",
    ]
    statuses = [ask(sockets["restart"], f"GET {target}")[0] for target in targets]
    assert statuses == [403, 403, 404, 403, 301]
    server.remove_containers()


def test_a_client_that_begins_with_http2_gets_no_builder(sockets):
    with socket.socket(socket.AF_UNIX) as client:
        client.connect(sockets["restart"])
        client.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        assert client.recv(12) == b"HTTP/1.1 403"


@pytest.fixture
def secrets(server):
    """Objects named `vault` with the secret wherever users put one; returns ids for routes."""
    settings = ("-e", f"KEY={SECRET}", "--log-opt", "env=KEY", "--log-opt", f"tag={SECRET}")
    settings += ("--health-cmd", f"echo {SECRET}", "--health-interval", "100ms", "-l", "Env=kept")
    settings += ("--name", "vault", "--stop-signal", "KILL", "--log-driver", "json-file")
    options = "volume-opt=type=tmpfs,volume-opt=device=" + SECRET
    settings += ("--mount", f"src=vault,dst=/data,{options}")
    command = (BUSYBOX, "sh", "-c", f"echo hello; sleep 600; : {SECRET}")
    server.docker("run", "-d", *settings, *command)
    server.docker("restart", "vault")
    server.docker("exec", "vault", "echo", SECRET)
    server.docker("commit", "-c", f"ONBUILD ENV KEY={SECRET}", "vault", "vault")
    server.docker("network", "create", "vault")
    server.docker("swarm", "init", "--advertise-addr", server.visitor.router)
    server.docker("service", "create", "-d", "--no-resolve-image", *settings, *command)
    server.docker("service", "update", "-d", "--label-add", "has=previous", "vault")
    server.wait_for("vault", lambda state: state["Health"]["Log"])
    eventually(lambda: "hello" in server.docker("service", "logs", "vault", check=False).stdout)
    yield {kind: server.call("GET", f"/{kind}")[0]["ID"] for kind in ("tasks", "nodes")}
    server.docker("swarm", "leave", "--force")
    server.remove_containers()


def test_no_answer_reveals_the_environment(server, sockets, secrets):
    query = f"?stdout=1&details=1&stream=0&one-shot=1&all=1&who=1&until={time.time()}"
    query += "&name=vault"
    revealing = set()
    for route in (route for route in MIN_LEVEL_BY_ROUTE if route.startswith("GET")):
        name = secrets.get(route.split("/")[1], "vault")
        for version in ("", "/v1.24", "/v1.44"):
            request = re.sub(r"\{.*?\}", name, route).replace(" ", f" {version}") + query
            request += "&since=1" if route == "GET /events" else ""
            status, said = ask(sockets[MIN_LEVEL_BY_ROUTE[route]], request)
            assert status == 200 or version == "/v1.24", (request, said)
            assert SECRET not in said, request
            revealing |= {route} if SECRET in ask(server.socket, request)[1] else set()
    assert len(revealing) >= 14, revealing  # or this test would prove little

    def run_docker(*words):
        return server.docker("-H", f"unix://{sockets['watch']}", *words).stdout

    (container,) = json.loads(run_docker("container", "inspect", "vault"))
    assert (container["Config"]["Env"], container["Config"]["Labels"]) == ([], {"Env": "kept"})
    assert container["State"]["Health"]["Status"] == "healthy"
    assert "vault" in run_docker("ps")
    assert "hello" in run_docker("logs", "vault")
    assert "hello" in run_docker("service", "logs", "vault")
    guess = f"event=exec_start: echo {SECRET}"
    assert not run_docker("events", "--since", "1", "--until", str(time.time()), "--filter", guess)


def test_diagnose_explains_failures_without_arguments_or_environment(server, sockets, tmp_path):
    def deploy(command, *flags):
        web = {"image": BUSYBOX, "command": command, "environment": {"DB_HOST": SECRET}}
        web |= {"stop_signal": "SIGKILL", "dns": "127.0.0.1"}
        file = tmp_path / "compose.yaml"
        file.write_text(json.dumps({"services": {"web": web}}))
        server.sampan("compose", "-p", "shop", "-f", file, "up", *flags, check=False)

    def read_reports():
        output = ""
        commands = ["status", "why shop", "domains", "compose -p shop history"]
        commands += [f"{command} --format json" for command in commands]
        for command in [*commands, "logs --previous shop/web", "compose -p shop logs --all"]:
            host = f"unix://{sockets['diagnose']}"
            result = server.sampan("-H", host, *command.split(), check=False)
            assert not result.stderr, command
            assert SECRET not in result.stdout, command
            output += result.stdout
        assert SECRET in server.sampan("why", "shop").stdout
        return output

    deploy(["sh", "-c", f"nc {SECRET} 1 2>/dev/null; exit 3"])
    assert "it looked up a name (the host in DB_HOST)" in read_reports()
    deploy([f"/serve --password {SECRET}"], "-d")
    deploy(["sleep", "600"], "-d")
    deploy([f"--password={SECRET}"], "-d", "--rolling")
    assert "its command could not be executed" in read_reports()
    server.remove_containers()


def test_a_labelled_container_keeps_its_level_and_others_the_full_socket(server, sockets):
    label = "org.sampan.socket"
    server.start_idle("full", *MOUNT)
    server.start_idle("proxy", *MOUNT, "-l", f"{label}=discover")
    server.start_idle("healer", "-v", f"{server.socket}:{PLACE}:ro", "-l", f"{label}=Restart")
    server.start_idle("agent", "-v", f"{sockets['watch']}:{PLACE}")
    wanted = {"full": "full", "proxy": "discover", "healer": "restart", "agent": "watch"}

    def check_levels():
        eventually(
            lambda: (
                wanted == {request: read_level(find_inside(server, request)) for request in wanted}
            )
        )

    check_levels()
    for number in (signal.SIGKILL, signal.SIGTERM):
        server.restart(number)
        check_levels()
    with pytest.raises(OSError, match="Read-only"):
        find_inside(server, "healer").chmod(0o666)
    assert (
        server.docker("exec", "proxy", "grep", "-c", "docker.sock", "/proc/mounts").stdout == "1\n"
    )
    assert server.inspect("proxy")["Mounts"][0]["Source"] == PLACE
    assert ask(find_inside(server, "healer"), "POST /containers/proxy/restart?t=0")[0] == 204
    check_levels()
    told = (
        "events",
        "--since",
        "1h",
        "--until",
        str(time.time()),
        "--who",
        "--filter",
        "event=restart",
    )
    assert "healer (socket restart)" in server.sampan(*told).stdout
    server.docker("rm", "-f", "proxy")
    server.sampan("undo")
    server.docker("start", "proxy")
    check_levels()
    server.remove_containers()
    assert set(map(str, (server.home / "exec/sockets").iterdir())) == set(sockets.values())


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        ("-l org.sampan.socket=wach", "did you mean watch?"),
        ("-l org.sampan.socket=", "use discover, watch, restart"),
        ("-l org.sampan.sockt=watch", "did you mean org.sampan.socket?"),
        ("-v /:/rootfs:ro", "its mount of /\n"),
        ("-v /var/run:/host", "its mount of /var/run"),
        ("-v {home}:/host", "its mount of {home}"),
        ("-v {home}/exec/backup.sock:/other.sock", "its mount of"),
        ("-v {home}/changes/link:/host", "its mount of"),
        ("-v {home}/changes/jail:/host", "its mount of"),
        ("--mount dst=/x,volume-opt=type=none,volume-opt=o=bind,volume-opt=device=/run", "/run"),
        ("--privileged", "--privileged"),
        ("--pid host", "--pid"),
        ("--cap-add dac_read_search", "DAC_READ_SEARCH"),
    ],
)
def test_a_container_that_the_label_cannot_restrict_is_refused(server, flags, reason):
    server.shell(f"""cd {server.home}/changes; ln -sfn /run link; mkdir -p jail/run
        mountpoint -q jail/run || mount --bind /run jail/run""")
    words = ("-l", "org.sampan.socket=watch", *flags.format(home=server.home).split())
    done = server.docker("create", *MOUNT, *words, BUSYBOX, check=False)
    assert reason.format(home=server.home).strip() in done.stderr
    assert done.returncode


def test_a_bypass_that_appears_later_keeps_the_container_from_starting(server):
    folder = server.home / "changes/later"
    words = ("-l", "org.sampan.socket=watch", "-v", f"{folder}:/data", BUSYBOX)
    server.docker("create", "--name", "later", *MOUNT, *words)
    assert "has no effect" in server.docker("create", *words).stderr
    server.shell(f"ln -s /run {folder}")
    assert "could reach the full socket" in server.docker("start", "later", check=False).stderr
    server.remove_containers()


def test_a_host_socket_is_listed_and_its_removal_closes_its_streams(server):
    def create(*words):
        return server.sampan("socket", "create", *words, check=False)

    server.home.chmod(0o711)
    path = Path(create("zabbix", "--for", "Watch", "--group", "daemon").stdout.strip())
    assert (path.group(), path.stat().st_mode & 0o777) == ("daemon", 0o660)
    listed = server.sampan("socket", "ls").stdout.splitlines()
    assert listed[-1].split() == ["zabbix", "watch", "daemon", str(path)]
    assert "already exists" in create("zabbix", "--for", "watch").stderr
    assert "use discover, watch, restart" in create("new", "--for", "root").stderr
    assert "invalid socket name" in create("../new", "--for", "watch").stderr
    assert "no such group" in create("new", "--for", "watch", "--group", "nobodys").stderr
    with closing(UnixConnection(path)) as follower:
        follower.request("GET", "/events")
        assert follower.getresponse().status == 200
        server.sampan("socket", "rm", "zabbix")
        while follower.sock.recv(999):
            pass
    assert not path.exists()
    assert "no such socket" in server.sampan("socket", "rm", "zabbix", check=False).stderr

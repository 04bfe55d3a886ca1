import base64
import io
import json
import tarfile
import time

import pytest

from sampan.wire.stdcopy import encode_frame

ID = "a" * 64
MADE = {"Id": ID, "Warnings": ["careful"]}
MISSING = {"message": "No such image: busybox:latest"}


def startable(engine, exit_code=0, hijack=None, **start):
    """Let the engine create, attach to, start and wait for one container."""
    engine.on("POST", "/containers/create", MADE, 201)
    engine.on("POST", f"/containers/{ID}/attach", hijack=hijack)
    engine.on("POST", f"/containers/{ID}/wait", {"StatusCode": exit_code})
    engine.on("POST", f"/containers/{ID}/start", **start or {"status": 204})
    return engine


@pytest.fixture
def runnable(engine):
    def attached(connection):
        while f"POST /containers/{ID}/start" not in engine.paths():
            time.sleep(0.005)
        connection.sendall(encode_frame(1, b"out\n") + encode_frame(2, b"err\n")[:5])
        connection.sendall(encode_frame(2, b"err\n")[5:])

    return startable(engine, 42, hijack=attached)


@pytest.fixture(autouse=True)
def _c1(engine):
    engine.on("GET", "/containers/c1/json", {"Id": ID, "Config": {"Tty": False}})
    engine.on("POST", "/containers/c1/exec", {"Id": "e1"}, 201)


def test_run_attaches_and_waits_before_it_starts(sampan, runnable):
    outcome = sampan("run", "--sig-proxy=false", "--rm", "busybox", "sh", "-c", "x")
    steps = [f"POST /containers/{ID}/{step}" for step in ("attach", "wait", "start")]
    assert runnable.paths() == ["POST /containers/create", *steps]
    assert runnable.requests[2].query == {"condition": "removed"}
    assert outcome == (42, "out\n", "WARNING: careful\nerr\n")


def test_run_detached_prints_the_id_and_still_waits_first(sampan, runnable):
    outcome = sampan("run", "-d", "busybox")
    assert (outcome.status, outcome.out) == (0, ID + "\n")
    assert runnable.paths()[1] == f"POST /containers/{ID}/wait"
    assert not runnable.requests[0].json["AttachStdout"]


def test_run_sends_the_terminal_size_before_the_start(sampan, runnable, monkeypatch):
    monkeypatch.setattr("sampan.cli.terminal.get_size", lambda _descriptor: (33, 101))
    assert sampan("run", "-d", "-t", "busybox", "sh").status == 0
    assert runnable.requests[0].json["HostConfig"]["ConsoleSize"] == [33, 101]


def test_run_sends_standard_input_and_half_closes(sampan, engine):
    def attached(connection):
        with connection.makefile("rb") as file:
            connection.sendall(encode_frame(1, file.read().upper()))

    startable(engine, hijack=attached)
    outcome = sampan("run", "--sig-proxy=false", "-i", "busybox", stdin=b"some\ninput\n")
    assert outcome.out == "SOME\nINPUT\n"
    assert engine.requests[0].json["StdinOnce"]


@pytest.mark.parametrize(
    ("message", "status"),
    [
        ('exec: "nosuch": executable file not found in $PATH: unknown', 127),
        ("exec: /etc/passwd: permission denied: unknown", 126),
        ("driver failed programming external connectivity", 125),
    ],
)
def test_run_exit_status_when_the_start_fails(sampan, engine, message, status):
    startable(engine, body={"message": message}, status=400)
    said = sampan.refusal("run", "-d", "busybox", "x", status=status)
    assert f"\nsampan: Error response from daemon: {message}\n\nRun 'sampan" in said


def test_run_pulls_a_missing_image_and_tries_again(sampan, engine):
    engine.on("POST", "/containers/create", MISSING, 404)
    engine.on("POST", "/images/create", {"status": "Pulling from library/busybox", "id": "latest"})
    startable(engine)
    said = "Unable to find image 'busybox:latest' locally\nlatest: Pulling from library/busybox\n"
    assert sampan("run -d busybox") == (0, ID + "\n", said + "WARNING: careful\n")
    pull = engine.requests[1]
    assert pull.query == {"fromImage": "docker.io/library/busybox", "tag": "latest"}
    assert pull.headers["x-registry-auth"] == "e30="


def test_run_does_not_pull_with_pull_never(sampan, engine):
    engine.on("POST", "/containers/create", MISSING, 404)
    sampan.refusal("run --pull never busybox", status=125)
    assert engine.paths() == ["POST /containers/create"]


def test_run_refuses_a_missing_terminal_and_a_bad_reference_before_any_request(sampan, engine):
    assert sampan.refusal("run -it busybox") == "the input device is not a TTY\n"
    said = sampan.refusal("run", "BadName", status=125)
    assert "repository name (library/BadName) must be lowercase" in said
    assert engine.requests == []


def test_cidfile_is_written_and_never_overwritten(sampan, runnable, tmp_path):
    cidfile = tmp_path / "cid"
    sampan("create", "--cidfile", str(cidfile), "busybox")
    assert cidfile.read_text() == ID
    assert "container ID file found" in sampan.refusal("create --cidfile", cidfile, "busybox")


def test_cidfile_of_a_failed_create_is_removed(sampan, engine, tmp_path):
    engine.on("POST", "/containers/create", {"message": "no"}, 409)
    sampan("create", "--cidfile", str(tmp_path / "cid"), "busybox")
    assert not (tmp_path / "cid").exists()


def test_exec_order_and_exit_status(sampan, engine):
    engine.on("POST", "/exec/e1/start", hijack=lambda c: c.sendall(encode_frame(1, b"hi\n")))
    engine.on("GET", "/exec/e1/json", {"ExitCode": 17})
    outcome = sampan("exec", "-e", "A=1", "-w", "/w", "c1", "ls", "-l")
    assert (outcome.status, outcome.out) == (17, "hi\n")
    request = engine.requests[1].json
    assert request["Cmd"] == ["ls", "-l"]
    assert (request["Env"], request["WorkingDir"]) == (["A=1"], "/w")
    assert engine.requests[2].headers["upgrade"] == "tcp"


def test_exec_detached(sampan, engine):
    engine.on("POST", "/exec/e1/start")
    assert sampan("exec", "-d", "c1", "ls").status == 0
    assert engine.requests[-1].json == {"Detach": True, "Tty": False}


def test_logs_are_split_into_the_two_streams(sampan, engine):
    engine.on("GET", f"/containers/{ID}/logs", encode_frame(1, b"o\n") + encode_frame(2, b"e\n"))
    assert sampan("logs --tail 5 -t --since 0 c1") == (0, "o\n", "e\n")
    streams = {"stderr": "1", "stdout": "1"}
    assert engine.requests[1].query == {**streams, "tail": "5", "timestamps": "1", "since": "0"}


def test_logs_refuses_an_invalid_since_before_reading(sampan):
    said = sampan.refusal("logs --since soon c1")
    first = said.splitlines()[0]
    assert first == 'invalid value for "since": failed to parse value as time or duration: "soon"'


def test_an_error_inside_a_stream_exits_1(sampan, engine):
    engine.on("GET", f"/containers/{ID}/logs", encode_frame(3, b"disk failed"))
    assert sampan.refusal("logs", "c1") == ("error from daemon in stream: disk failed\n")


def test_several_names_print_what_worked_and_fail_once(sampan, engine):
    engine.on("POST", "/containers/a/stop", status=204)
    engine.on("POST", "/containers/no/stop", {"message": "No such container: no"}, 404)
    engine.on("POST", "/containers/b/stop", status=304)
    said = "Error response from daemon: No such container: no\n"
    assert sampan("stop -t 3 a no b") == (1, "a\nb\n", said)
    assert all(request.query == {"t": "3"} for request in engine.requests)


def test_forced_rm_of_a_missing_container_succeeds(sampan, engine):
    engine.on("DELETE", "/containers/no", {"message": "No such container: no"}, 404)
    outcome = sampan("rm", "-f", "no")
    assert (outcome.status, outcome.err) == (0, "")
    assert sampan("rm", "no").status == 1


def test_start_lists_the_containers_that_failed(sampan, engine):
    engine.on("POST", "/containers/a/start", status=204)
    engine.on("POST", "/containers/no/start", {"message": "No such container: no"}, 404)
    outcome = sampan("start", "a", "no")
    assert (outcome.status, outcome.out) == (1, "a\n")
    assert outcome.err.endswith("Error: failed to start containers: no\n")


def test_wait_prints_statuses(sampan, engine):
    engine.on("POST", "/containers/a/wait", {"StatusCode": 12})
    assert sampan("wait", "a").out == "12\n"


def test_port(sampan, engine):
    ports = {
        "90/udp": [{"HostIp": "::", "HostPort": "90"}],
        "80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}],
        "81/tcp": None,
    }
    engine.on("GET", "/containers/c/json", {"NetworkSettings": {"Ports": ports}})
    assert sampan("port", "c").out == "80/tcp -> 0.0.0.0:8080\n90/udp -> [::]:90\n"
    assert sampan("port", "c", "80").out == "0.0.0.0:8080\n"
    assert sampan.refusal("port", "c", "81") == ("Error: No public port '81' published for c\n")


def test_diff_and_top(sampan, engine):
    changes = [{"Kind": 0, "Path": "/a"}, {"Kind": 2, "Path": "/b"}]
    engine.on("GET", "/containers/c/changes", changes)
    engine.on("GET", "/containers/c/top", {"Titles": ["PID", "CMD"], "Processes": [["1", "x"]]})
    assert sampan("diff", "c").out == "C /a\nD /b\n"
    outcome = sampan("top", "c", "-o", "pid,comm")
    assert outcome.out == "PID                 CMD\n1                   x\n"
    assert engine.requests[-1].query == {"ps_args": "-o pid,comm"}


def test_use_api_socket_also_injects_the_user_credentials(sampan, engine):
    config = {"auths": {"reg.example": {"auth": base64.b64encode(b"me:secret").decode()}}}
    sampan.configure(**config)
    engine.on("POST", "/containers/create", {"Id": "c1"}, status=201)
    engine.on("PUT", "/containers/c1/archive", b"")
    assert sampan("create", "--use-api-socket", "busybox").out == "c1\n"
    created, archive = engine.requests
    assert created.json["HostConfig"]["Mounts"][0]["Target"] == "/var/run/docker.sock"
    assert "DOCKER_CONFIG=/run/secrets/docker" in created.json["Env"]
    with tarfile.open(fileobj=io.BytesIO(archive.body)) as files:
        assert json.load(files.extractfile("run/secrets/docker/config.json")) == config


def test_an_explicit_docker_config_in_the_container_is_kept(sampan, engine):
    engine.on("POST", "/containers/create", {"Id": "c1"}, status=201)
    sampan("create", "--use-api-socket", "-e", "DOCKER_CONFIG=/mine", "busybox")
    assert engine.paths() == ["POST /containers/create"]

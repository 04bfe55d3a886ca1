"""`run` with an engine that does it all at one request (server/routers/run.py)."""

import json

import pytest

from sampan.wire.stdcopy import encode_frame
from unit.cli.commands.test_containers import ID, MADE, MISSING, startable

SERVER = {"Server": "Docker/29 (linux) +sampan/1"}


def news(**members):
    return encode_frame(4, json.dumps(members).encode())


@pytest.fixture
def answering(engine):
    """`answering(pieces)`: the engine sends them, each on its own."""
    return lambda *pieces: engine.on(
        "POST", "/sampan/run", hijack=lambda connection: list(map(connection.sendall, pieces))
    )


def test_one_request_has_everything(sampan, engine, answering):
    output = encode_frame(1, b"out\n") + encode_frame(2, b"err\n") + news(StatusCode=42)
    answering(news(**MADE), news(Started=True) + output[:11], output[11:-5], output[-5:])
    outcome = sampan("run", "--sig-proxy=false", "--rm", "--name", "web", "busybox", "x")
    assert engine.paths() == ["POST /sampan/run"]
    assert engine.requests[0].query == {"name": "web", "stderr": "1", "stdout": "1"}
    assert engine.requests[0].json["HostConfig"]["AutoRemove"]
    assert outcome == (42, "out\n", "WARNING: careful\nerr\n")


def test_input_is_sent_and_half_closed(sampan, engine):
    def echo(connection):
        connection.sendall(news(**MADE) + news(Started=True))
        with connection.makefile("rb") as file:
            connection.sendall(encode_frame(1, file.read().upper()) + news(StatusCode=0))

    engine.on("POST", "/sampan/run", hijack=echo)
    outcome = sampan("run", "--sig-proxy=false", "-i", "busybox", stdin=b"some\ninput\n")
    assert (outcome.status, outcome.out) == (0, "SOME\nINPUT\n")


@pytest.mark.parametrize(
    ("message", "status"),
    [("exec: executable file not found in $PATH", 127), ("no such port", 125)],
)
def test_a_failed_start_has_the_shells_status(sampan, answering, message, status):
    answering(news(**MADE), news(Error={"Status": 400, "Message": message}))
    outcome = sampan("run", "--sig-proxy=false", "busybox", "x")
    assert outcome.status == status
    assert f"sampan: Error response from daemon: {message}\n\nRun 'sampan" in outcome.err


def test_an_interrupted_engine_stream_is_an_error(sampan, answering):
    answering(news(**MADE) + news(Started=True) + encode_frame(1, b"half"))
    outcome = sampan("run", "--sig-proxy=false", "busybox", "x")
    assert (outcome.status, outcome.out) == (125, "half")
    assert "the daemon closed the connection" in outcome.err


def test_a_missing_image_is_pulled_and_a_detached_run_returns_immediately(
    sampan, engine, answering
):
    engine.on("POST", "/sampan/run", MISSING, 404, headers=SERVER)
    answering(news(Id=ID, Warnings=None) + news(Started=True))
    engine.on("POST", "/images/create", {"status": "Pulling from library/busybox", "id": "latest"})
    assert sampan("run -d busybox")[:2] == (0, ID + "\n")
    assert engine.paths() == ["POST /sampan/run", "POST /images/create", "POST /sampan/run"]
    assert engine.requests[-1].query == {"detach": "1"}


def test_a_request_that_the_engine_refuses_is_not_retried(sampan, engine):
    engine.on("POST", "/sampan/run", {"message": "no"}, 409, headers=SERVER)
    assert sampan("run", "busybox").status == 125
    assert engine.paths() == ["POST /sampan/run"]


def test_run_falls_back_to_separate_requests_if_a_proxy_blocks_the_route(sampan, engine):
    engine.on("POST", "/sampan/run", b"forbidden", 403)
    startable(engine)
    assert sampan("run", "-d", "busybox").out == ID + "\n"
    assert engine.paths()[:2] == ["POST /sampan/run", "POST /containers/create"]


def test_a_cidfile_exists_before_the_start(sampan, engine, answering, tmp_path):
    answering()
    startable(engine)
    assert sampan("run", "-d", "--cidfile", str(tmp_path / "cid"), "busybox").status == 0
    assert engine.paths()[0] == "POST /containers/create"
    assert (tmp_path / "cid").read_text() == ID

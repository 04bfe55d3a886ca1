"""POST /sampan/run: what reaches the engine, and what the wire shows."""

import json
import struct

import pytest

from sampan.engine.containers.create.create import CreatedContainer
from sampan.engine.containers.live import WaitOutcome
from sampan.errors import Conflict, NotFound
from sampan.server.routers.run import RunRouter

SEVEN = WaitOutcome(7)
HEAD = "POST /sampan/run?stdout=1&stderr=1&name=web"


class Session:
    def __init__(self, *output, tty):
        self._output = list(output)
        self.tty = tty

    async def read(self):
        return self._output.pop(0) if self._output else b""


class Run:
    """Of a container that was made, and the engine that makes it."""

    def __init__(self, *, session=None, start_error=None, outcome=SEVEN):
        self.created = CreatedContainer("c1", ["careful"])
        self.session = session
        self.steps = []
        self._start_error = start_error
        self._outcome = outcome

    async def create(self, request, options, *, name, **_more):
        self.steps.append(f"make {name} of {request.Image}")
        assert options.stdout
        return self

    async def start(self):
        self.steps.append("start")
        if self._start_error is not None:
            raise self._start_error

    async def wait(self):
        return self._outcome

    async def aclose(self):
        self.steps.append("close")


def frames(body):
    while body:
        stream, size = struct.unpack_from(">BxxxL", body)
        payload = body[8 : 8 + size]
        body = body[8 + size :]
        yield json.loads(payload) if stream == 4 else (stream, payload)


async def ask(serve, run, head=HEAD):
    client = await serve(RunRouter(runs=run).routes())
    answer = await client.ask(head, b'{"Image": "busybox"}', Upgrade="tcp")
    await client.close()
    return answer


@pytest.mark.parametrize(
    ("tty", "output"), [(False, struct.pack(">BxxxL", 2, 2) + b"hi"), (True, b"hi")]
)
async def test_status_messages_and_output_come_in_frames(serve, tty, output):
    run = Run(session=Session(output, tty=tty))
    answer = await ask(serve, run)
    assert answer.status == 101
    assert list(frames(answer.body)) == [
        {"Id": "c1", "Warnings": ["careful"]},
        {"Started": True},
        (1 if tty else 2, b"hi"),
        {"StatusCode": 7},
    ]
    assert run.steps == ["make web of busybox", "start", "close"]


async def test_a_detached_client_receives_nothing_after_the_start(serve):
    answer = await ask(serve, Run(), f"{HEAD}&detach=1")
    assert list(frames(answer.body))[1:] == [{"Started": True}]


async def test_a_failed_start_is_the_last_status_message(serve):
    run = Run(start_error=Conflict("port is taken"))
    told = list(frames((await ask(serve, run)).body))
    assert told[1:] == [{"Error": {"Status": 409, "Message": "port is taken"}}]
    assert run.steps[-1] == "close"


async def test_a_failed_removal_is_reported_with_the_exit_status(serve):
    run = Run(outcome=WaitOutcome(0, "disk full"))
    assert list(frames((await ask(serve, run)).body))[-1] == {
        "StatusCode": 0,
        "Error": {"Message": "disk full"},
    }


async def test_a_failed_create_returns_an_http_error_status(serve):
    class Refusing:
        async def create(self, *_, **__):
            raise NotFound("No such image: x")

    assert (await ask(serve, Refusing())).status == 404

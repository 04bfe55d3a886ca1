"""Long responses: when the status is decided, when headers go out, what ends them."""

import asyncio

import pytest

from sampan.errors import NotFound
from sampan.server import streams
from sampan.server.routes import EngineRoute


def dechunk(body):
    out = b""
    while body:
        size, _, rest = body.partition(b"\r\n")
        length = int(size, 16)
        out = out + rest[:length]
        body = rest[length + 2 :]
    return out


class Source:
    """Yields its items, raises those that are errors, and waits for those that are events."""

    def __init__(self):
        self.items = []
        self.closed = asyncio.Event()

    async def generate(self):
        try:
            for item in self.items:
                if isinstance(item, Exception):
                    raise item
                if isinstance(item, asyncio.Event):
                    await item.wait()
                else:
                    yield item
        finally:
            self.closed.set()


@pytest.fixture
def source():
    return Source()


@pytest.fixture
def routes(source):
    def send_bytes(call):
        return streams.send_bytes(call, source.generate(), "a/b", eager_headers=call.flag("now"))

    return [
        EngineRoute("GET", "/pull", lambda call: streams.send_progress(call, source.generate())),
        EngineRoute("GET", "/tar", send_bytes),
    ]


async def test_progress_objects_are_json_lines_and_so_is_a_late_error(client, source):
    source.items = [{"status": "a"}, {"status": "b"}, NotFound("gone")]
    answer = await client.ask("GET /pull")
    assert (answer.status, answer.headers["Content-Type"]) == (200, "application/json")
    failure = b'{"errorDetail":{"message":"gone"},"error":"gone"}\r\n'
    assert dechunk(answer.body) == b'{"status":"a"}\r\n{"status":"b"}\r\n' + failure


@pytest.mark.parametrize("path", ["/pull", "/tar"])
async def test_an_error_before_the_first_item_returns_an_http_error_status(client, source, path):
    source.items = [NotFound("no such thing")]
    answer = await client.ask(f"GET {path}")
    assert (answer.status, answer.json) == (404, {"message": "no such thing"})


async def test_work_is_cancelled_and_cleaned_up_when_the_client_leaves(client, source):
    source.items = [{"status": "started"}, asyncio.Event()]
    _, writer = await client.begin("GET /pull")
    writer.transport.abort()
    await source.closed.wait()


async def test_headers_go_out_at_once_when_asked(client, source):
    source.items = [release := asyncio.Event(), b"event"]
    reader, _ = await client.begin("GET /tar?now=1")
    assert client.head.startswith(b"HTTP/1.1 200 OK")
    release.set()
    assert dechunk(await reader.read()) == b"event"


async def test_a_failing_raw_stream_is_truncated(client, source):
    source.items = [b"half", OSError("disk")]
    answer = await client.ask("GET /tar")
    assert answer.status == 200
    assert not answer.body.endswith(b"0\r\n\r\n")


async def test_stopping_the_server_ends_open_streams(client, source):
    source.items = [b"x", asyncio.Event()]
    reader, _ = await client.begin("GET /tar")
    await client.server.close()
    await reader.read()
    assert source.closed.is_set()

"""Exec start: detached, hijacked, and failing after the upgrade."""

import asyncio

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.server.routers.exec import ExecRouter


class Session:
    def __init__(self, *output):
        self.output = [*output, b""]
        self.closed = False
        self.stdin = bytearray()

    async def read(self):
        await asyncio.sleep(0)
        return self.output.pop(0)

    async def write(self, data):
        self.stdin += data

    async def close_stdin(self):
        pass

    async def aclose(self):
        self.closed = True


class Execs:
    def __init__(self, started):
        self.started = started

    async def inspect(self, exec_id):
        if exec_id == "nosuch":
            raise NotFound("No such exec instance: nosuch")

    async def start(self, exec_id, request):
        if isinstance(self.started, Exception):
            raise self.started
        return None if request.Detach else self.started


async def start(client, body, exec_id="e"):
    reader, writer = await client.send(
        f"POST /exec/{exec_id}/start HTTP/1.1\r\nHost: x\r\nContent-Type: application/json\r\n"
        f"Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: {len(body)}\r\n\r\n".encode()
        + body
    )
    raw = await reader.read()
    writer.close()
    await writer.wait_closed()
    head, _, rest = raw.partition(b"\r\n\r\n")
    return head, rest


async def test_output_follows_the_upgrade(serve):
    session = Session(b"one", b"two")
    client = await serve(ExecRouter(execs=Execs(session)).routes())
    head, rest = await start(client, b'{"Detach":false,"Tty":true}')
    assert head.startswith(b"HTTP/1.1 101 UPGRADED")
    assert rest == b"onetwo"
    await client.close()
    assert session.closed


async def test_detached_start_is_a_plain_200(serve):
    client = await serve(ExecRouter(execs=Execs(Session())).routes())
    head, rest = await start(client, b'{"Detach":true}')
    assert head.startswith(b"HTTP/1.1 200 OK")
    assert rest == b""


async def test_failure_to_start_arrives_in_the_stream(serve):
    client = await serve(ExecRouter(execs=Execs(InvalidArgument("no such x!"))).routes())
    head, rest = await start(client, b"{}")
    assert head.startswith(b"HTTP/1.1 101")
    assert rest == b"\x01\0\0\0\0\0\0\x0cno such x\r\n"[:8] + b"no such x!\r\n"
    _, raw = await start(client, b'{"Tty":true}')
    assert raw == b"no such x!\r\n"


async def test_unknown_exec_is_a_404_without_upgrade(serve):
    client = await serve(ExecRouter(execs=Execs(Session())).routes())
    head, rest = await start(client, b"{}", exec_id="nosuch")
    assert head.startswith(b"HTTP/1.1 404")
    assert b"No such exec instance: nosuch" in rest


@pytest.mark.parametrize(
    ("query", "text"),
    [
        ("h=70000&w=80", 'invalid resize height "70000": value out of range'),
        ("h=-1&w=80", 'invalid resize height "-1": value out of range'),
        ("h=24", 'invalid resize width "": invalid syntax'),
        ("h=24&w=%2B8", 'invalid resize width "+8": invalid syntax'),
    ],
)
async def test_a_terminal_size_out_of_range_is_refused(serve, query, text):
    client = await serve(ExecRouter(execs=Execs(Session())).routes())
    answer = await client.ask(f"POST /exec/e/resize?{query}")
    assert answer.status == 400
    assert text in answer.json["message"]

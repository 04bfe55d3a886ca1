"""Clients that stand still are disconnected; slow ones, and those that wait for the hub, aren't."""

import asyncio
import socket
from contextlib import asynccontextmanager, suppress
from unittest.mock import Mock

import pytest
from aiohttp import web

from sampan.hub import stalls

GET = b"GET /%s HTTP/1.1\r\nHost: x\r\n\r\n"
PUT = b"PUT /up HTTP/1.1\r\nHost: x\r\n"


@asynccontextmanager
async def _connect(tmp_path, monkeypatch):
    """Yield a client's socket, and a function that looks at it and says whether it is left."""
    monkeypatch.setattr(stalls, "STALL_TIMEOUT_S", 0)  # two looks without a byte between them
    with (tmp_path / "large").open("wb") as large:
        large.truncate(1 << 30)
    over = asyncio.Event()
    seen = {}

    async def answer(request):
        with suppress(ConnectionError):
            await (over.wait() if request.path == "/wait" else request.read())
        return web.FileResponse(tmp_path / "large")

    async def survives():
        await asyncio.sleep(0.05)
        await stalls._disconnect_stalled(runner.server, seen)
        return bool(runner.server.connections)

    application = web.Application()
    application.router.add_route("*", "/{name}", answer)
    runner = web.AppRunner(application)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        with socket.create_connection(runner.addresses[0]) as client:
            client.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            yield client, survives
    finally:
        over.set()
        await runner.cleanup()


@pytest.mark.parametrize("sent", [b"", PUT, PUT + b"Content-Length: 9\r\n\r\nhalf", GET % b"large"])
async def test_a_client_that_neither_reads_nor_sends_is_disconnected(
    tmp_path, monkeypatch, caplog, sent
):
    async with _connect(tmp_path, monkeypatch) as (client, survives):
        client.sendall(sent)
        while await survives():
            pass
    assert "stalled client disconnected" in caplog.text


@pytest.mark.parametrize(
    ("head", "drop"), [(PUT + b"Content-Length: 9\r\n\r\n", b"x"), (GET % b"wait", b"")]
)
async def test_slow_and_waiting_clients_remain_connected(tmp_path, monkeypatch, caplog, head, drop):
    async with _connect(tmp_path, monkeypatch) as (client, survives):
        client.sendall(head)
        for _ in range(5):
            client.sendall(drop)
            assert await survives()
    assert "stalled" not in caplog.text


async def test_no_client_is_disconnected_if_aiohttp_renames_its_private_attribute():
    connection = Mock(spec=["transport"])
    connection.transport.is_closing.return_value = False
    progress = {}
    await stalls._disconnect_stalled(Mock(connections=[connection]), progress)
    assert progress == {}

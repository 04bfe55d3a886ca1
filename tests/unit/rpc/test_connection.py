"""gRPC on an upgraded connection: both roles, against each other over a socket pair."""

import asyncio
import socket
from contextlib import asynccontextmanager

import pytest

from sampan.errors import InvalidArgument
from sampan.rpc.calls import CallFailed, SessionLost, call_unary
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit.common import Code


class Upgraded:
    """What is left of an HTTP connection: see server.connection.Connection."""

    def __init__(self, transport):
        self._transport = transport
        self.disconnected = asyncio.get_running_loop().create_future()

    def take_over(self, protocol):
        self._transport.set_protocol(protocol)
        return self._transport, b"", False

    def connection_lost(self, exc):
        if not self.disconnected.done():
            self.disconnected.set_result(None)


@asynccontextmanager
async def connected(methods=None):
    """Yield the end that calls, and the end that serves."""
    if methods is None:
        methods = {f"/s/{handler.__name__}": handler for handler in (echo, refuse, sleep)}
    ends = []
    for end, calls_out in zip(socket.socketpair(), (True, False), strict=True):
        transport, _ = await asyncio.get_running_loop().create_connection(
            asyncio.Protocol, sock=end
        )
        ends.append(GrpcConnection(Upgraded(transport), is_client=calls_out, methods=methods))
    tasks = [asyncio.ensure_future(peer.run()) for peer in ends]
    try:
        async with asyncio.timeout(60):
            yield ends
    finally:
        for peer in ends:
            peer.close()
        await asyncio.wait(tasks)


async def echo(stream):
    while (message := await stream.receive()) is not None:
        await stream.send(message)


async def refuse(stream):
    await stream.receive()
    raise InvalidArgument("100% wrong: ü")


async def sleep(stream):
    sleeping.append(asyncio.current_task())
    await stream.send(b"asleep")
    await asyncio.sleep(600)


sleeping = []


@pytest.mark.parametrize(("size", "calls"), [(0, 1), (5, 1), (3_000_000, 1), (1_000_000, 20)])
async def test_messages_of_all_sizes_also_concurrent_and_beyond_the_flow_control_window(
    size, calls
):
    async with connected() as (calling, _):
        asked = (call_unary(calling, "/s/echo", b"x" * size) for _ in range(calls))
        assert set(await asyncio.gather(*asked)) == {b"x" * size}


@pytest.mark.parametrize(
    ("method", "code", "message"),
    [
        ("/s/refuse", Code.INVALID_ARGUMENT, "100% wrong: ü"),
        ("/s/what", Code.UNIMPLEMENTED, "unknown method what for service s"),
    ],
)
async def test_errors_arrive_unchanged(method, code, message):
    async with connected() as (calling, _):
        with pytest.raises(CallFailed) as raised:
            await call_unary(calling, method, b"")
    assert (raised.value.status.code, raised.value.message) == (code, message)


async def test_leaving_a_call_cancels_it_at_the_other_end():
    async with connected() as (calling, _):
        async with calling.call("/s/sleep") as call:
            await call.receive()
        await asyncio.wait([sleeping.pop()])


async def test_a_lost_connection_ends_calls_on_both_sides():
    async with connected() as (calling, serving), calling.call("/s/sleep") as call:
        await call.receive()
        serving.close()
        with pytest.raises(SessionLost):
            await call.receive()
        await asyncio.wait([sleeping.pop()])
        with pytest.raises(SessionLost):
            await call_unary(calling, "/s/echo", b"")


async def test_non_http2_data_closes_the_connection():
    async with connected() as (_, serving):
        serving.data_received(b"GET / HTTP/1.1\r\n\r\n" + b"\0" * 50)
        await serving.run()
        assert serving.is_lost

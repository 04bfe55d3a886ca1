"""A connection inside a call: the side that serves calls back through it."""

import asyncio

from sampan.rpc.calls import call_unary
from sampan.rpc.connection import GrpcConnection
from sampan.rpc.tunnels import HIGH_WATER_BYTES, GrpcTunnel
from unit.rpc.test_connection import connected


async def echo(stream):
    await stream.send(b"back: " + (await stream.receive() or b"")[:10])


async def test_reverse_calls_are_tunneled_inside_a_call():
    answers = []

    async def session(stream):
        nested = GrpcTunnel(stream)
        connection = GrpcConnection(nested, is_client=True, methods={})
        moving = asyncio.ensure_future(nested.run())
        answers.append(await call_unary(connection, "/echo", b"hello"))
        answers.append(await call_unary(connection, "/echo", b"x" * (2 * HIGH_WATER_BYTES)))
        connection.close()
        await moving

    async with connected({"/session": session}) as (calling, _), calling.call("/session") as stream:
        nested = GrpcTunnel(stream)
        serving = GrpcConnection(nested, is_client=False, methods={"/echo": echo})
        await asyncio.gather(serving.run(), nested.run())
        assert serving.is_lost
    assert answers == [b"back: hello", b"back: xxxxxxxxxx"]

"""A connection inside a call: the side that serves calls back through it."""

import asyncio

from sampan.rpc.calls import ask
from sampan.rpc.connection import GrpcConnection
from sampan.rpc.nested import HIGH_BYTES, Nested
from unit.rpc.test_connection import connected


async def echo(stream):
    await stream.send(b"back: " + (await stream.receive() or b"")[:10])


async def test_calls_go_the_other_way_inside_a_call():
    answers = []

    async def session(stream):
        nested = Nested(stream)
        connection = GrpcConnection(nested, calls_out=True, methods={})
        moving = asyncio.ensure_future(nested.run())
        answers.append(await ask(connection, "/echo", b"hello"))
        answers.append(await ask(connection, "/echo", b"x" * (2 * HIGH_BYTES)))
        connection.close()
        await moving

    async with connected({"/session": session}) as (calling, _), calling.call("/session") as stream:
        nested = Nested(stream)
        serving = GrpcConnection(nested, calls_out=False, methods={"/echo": echo})
        await asyncio.gather(serving.run(), nested.run())
        assert serving.lost
    assert answers == [b"back: hello", b"back: xxxxxxxxxx"]

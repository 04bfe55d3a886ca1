"""Call BuildKit services that need no session: one request, any number of responses.

Each call has its own connection (POST /grpc), which an interrupt closes.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import TypeVar

from sampan.client.api import Client, Hijacked
from sampan.client.buildkit.transport import Switched
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit.protobuf import Message, decode, encode

CONTROL = "/moby.buildkit.v1.Control/"
_UPGRADE = {"Connection": "Upgrade", "Upgrade": "h2c"}
Answer = TypeVar("Answer", bound=Message)


def ask(client: Client, method: str, request: Message, kind: type[Answer]) -> list[Answer]:
    """Call a method and return all responses. Raises CallFailed and connection errors."""
    responses: list[Answer] = []
    ask_for_each(client, method, request, kind, responses.append)
    return responses


def ask_for_each(
    client: Client,
    method: str,
    request: Message,
    kind: type[Answer],
    take: Callable[[Answer], object],
) -> None:
    """Call a method, and pass each response to `on_response`. Raises as `call_grpc`."""
    hijacked = open_upgraded(client, "/grpc", {})
    with closing(hijacked.stream):
        asyncio.run(converse(hijacked, method, request, kind, take))


async def converse(
    hijacked: Hijacked,
    method: str,
    request: Message,
    kind: type[Answer],
    take: Callable[[Answer], object],
) -> None:
    """Send one gRPC request and pass each decoded response to `on_response`."""
    connection = GrpcConnection(Switched(hijacked), calls_out=True, methods={})
    running = asyncio.ensure_future(connection.run())
    try:
        async with connection.call(method) as call:
            await call.send(encode(request))
            await call.finish()
            while (message := await call.receive()) is not None:
                take(decode(kind, message))
    finally:
        connection.close()
        await asyncio.wait([running])


def open_upgraded(client: Client, path: str, headers: Mapping[str, str | list[str]]) -> Hijacked:
    """Post to `path`, and return the connection once the engine has switched it to HTTP/2."""
    response = client.call("POST", path, headers={**_UPGRADE, **headers}, expect=101)
    stream, early = response.take_stream()
    return Hijacked(stream, early, "")

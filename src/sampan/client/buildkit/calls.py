"""Call BuildKit services that need no session: one request, any number of responses.

Each call has its own connection (POST /grpc), which an interrupt closes.
"""

import asyncio
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import TypeVar

from sampan.client.api import Client, Hijacked
from sampan.client.buildkit.transport import UpgradedStream
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit.protobuf import Message, decode, encode

CONTROL_PREFIX = "/moby.buildkit.v1.Control/"
_UPGRADE_HEADERS = {"Connection": "Upgrade", "Upgrade": "h2c"}
ResponseMessage = TypeVar("ResponseMessage", bound=Message)


def call_grpc(
    client: Client, method: str, request: Message, response_type: type[ResponseMessage]
) -> list[ResponseMessage]:
    """Call a method and return all responses. Raises CallFailed and connection errors."""
    responses: list[ResponseMessage] = []
    stream_grpc(client, method, request, response_type, responses.append)
    return responses


def stream_grpc(
    client: Client,
    method: str,
    request: Message,
    response_type: type[ResponseMessage],
    on_response: Callable[[ResponseMessage], object],
) -> None:
    """Call a method, and pass each response to `on_response`. Raises as `call_grpc`."""
    hijacked = open_upgraded(client, "/grpc", {})
    with closing(hijacked.stream):
        asyncio.run(run_grpc_call(hijacked, method, request, response_type, on_response))


async def run_grpc_call(
    hijacked: Hijacked,
    method: str,
    request: Message,
    response_type: type[ResponseMessage],
    on_response: Callable[[ResponseMessage], object],
) -> None:
    """Send one gRPC request and pass each response to `on_response`; close the connection."""
    connection = GrpcConnection(UpgradedStream(hijacked), is_client=True, methods={})
    connection_task = asyncio.ensure_future(connection.run())
    try:
        async with connection.call(method) as call:
            await call.send(encode(request))
            await call.finish()
            while (message := await call.receive()) is not None:
                on_response(decode(response_type, message))
    finally:
        connection.close()
        await asyncio.wait([connection_task])


def open_upgraded(client: Client, path: str, headers: Mapping[str, str | list[str]]) -> Hijacked:
    """Post to `path`, and return the connection once the engine has switched it to HTTP/2.

    Raises UpgradeRefused, EngineError, and connection errors.
    """
    response = client.call(
        "POST", path, headers={**_UPGRADE_HEADERS, **headers}, expected_status=101
    )
    stream, buffered = response.detach_stream()
    return Hijacked(stream, buffered, "")

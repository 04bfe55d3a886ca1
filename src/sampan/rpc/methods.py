"""Decode the requests of gRPC methods, and encode their replies."""

from collections.abc import Awaitable, Callable
from typing import TypeVar

from sampan.rpc.connection import Handler
from sampan.rpc.streams import GrpcStream
from sampan.wire.buildkit.protobuf import Message, decode, encode

Request = TypeVar("Request", bound=Message)


async def read_request(stream: GrpcStream, request_type: type[Request]) -> Request:
    """Receive and decode the next message. The end of the stream yields an empty message."""
    return decode(request_type, await stream.receive() or b"")


def make_unary_handler(
    request_type: type[Request], method: Callable[[Request], Awaitable[Message]]
) -> Handler:
    """Return the handler of a method with one request and one reply."""

    async def handle(stream: GrpcStream) -> None:
        reply = await method(await read_request(stream, request_type))
        await stream.send(encode(reply))

    return handle

"""The gRPC call interfaces and errors shared by clients and servers.

A failure is a google.rpc.Status. `make_status` maps Sampan errors to gRPC codes. On the client, a
non-OK status is raised unchanged as `CallFailed`.
"""

from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from sampan.errors import (
    AlreadyExists,
    Cancelled,
    Denied,
    InvalidArgument,
    NotFound,
    SampanError,
    Unauthenticated,
    Unavailable,
    Unsupported,
)
from sampan.wire.buildkit.common import AnyValue, Code, Status

_CODES: dict[type[SampanError], Code] = {
    InvalidArgument: Code.INVALID_ARGUMENT,
    NotFound: Code.NOT_FOUND,
    AlreadyExists: Code.ALREADY_EXISTS,
    Denied: Code.PERMISSION_DENIED,
    Unauthenticated: Code.UNAUTHENTICATED,
    Unavailable: Code.UNAVAILABLE,
    Unsupported: Code.UNIMPLEMENTED,
    Cancelled: Code.CANCELLED,
}

Metadata = Sequence[tuple[str, str]]


class GrpcExchange(Protocol):
    """One call in progress; messages are encoded protobuf."""

    async def send(self, *messages: bytes) -> None: ...

    async def finish(self) -> None:
        """Half-close the call: no more messages will be sent."""
        ...

    async def receive(self) -> bytes | None:
        """Return the next message, or None at the end. Raises CallFailed and SessionLost."""
        ...


class GrpcCaller(Protocol):
    """A client for the peer's services."""

    def supports(self, method: str) -> bool: ...

    def call(
        self, method: str, metadata: Metadata = ()
    ) -> AbstractAsyncContextManager[GrpcExchange]: ...


class CallFailed(SampanError):
    """A failure status, either received from the peer or to be sent unchanged."""

    def __init__(self, status: Status) -> None:
        super().__init__(status.message or f"gRPC status {status.code}")
        self.status = status


class SessionLost(Unavailable):
    def __init__(self) -> None:
        super().__init__("the client's session has ended")


def make_call_error(code: Code, message: str, details: Sequence[AnyValue] = ()) -> CallFailed:
    """Return an error that ends a call with exactly this status."""
    return CallFailed(Status(code, message, list(details)))


def make_status(error: SampanError) -> Status:
    """Convert an error and its hint to a gRPC status; a CallFailed keeps its own.

    The message is "message (hint)". Unmapped error types become UNKNOWN.
    """
    if isinstance(error, CallFailed):
        return error.status
    code = next((_CODES[kind] for kind in type(error).__mro__ if kind in _CODES), Code.UNKNOWN)
    message = f"{error.message} ({error.hint})" if error.hint else error.message
    return Status(code, message)


async def call_unary(
    caller: GrpcCaller, method: str, message: bytes, metadata: Metadata = ()
) -> bytes:
    """Make a unary call; return the reply, or b"" if none. Raises CallFailed or SessionLost."""
    async with caller.call(method, metadata) as exchange:
        await exchange.send(message)
        await exchange.finish()
        reply = await exchange.receive()
        while await exchange.receive() is not None:
            pass
    return reply or b""

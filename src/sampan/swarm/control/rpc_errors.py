"""Manager API errors, worded as Docker clients expect.

dockerd prefixes manager errors with their gRPC code, and clients match the whole text. The base
class determines the HTTP status.
"""

from sampan.errors import AlreadyExists, Internal, InvalidArgument, Unsupported


def _format_rpc_error(code: str, text: str) -> str:
    return f"rpc error: code = {code} desc = {text}"


class RpcInvalidArgument(InvalidArgument):
    """The request is invalid (400)."""

    def __init__(self, text: str, *, hint: str = "") -> None:
        super().__init__(_format_rpc_error("InvalidArgument", text), hint=hint)


class FailedPrecondition(InvalidArgument):
    """The swarm's state doesn't allow it (400)."""

    def __init__(self, text: str) -> None:
        super().__init__(_format_rpc_error("FailedPrecondition", text))


class RpcAlreadyExists(AlreadyExists):
    """The name or object exists already (409)."""

    def __init__(self, text: str) -> None:
        super().__init__(_format_rpc_error("AlreadyExists", text))


class NotImplementedInSwarm(Unsupported):
    """Swarm does not support the operation (501)."""

    def __init__(self, text: str) -> None:
        super().__init__(_format_rpc_error("Unimplemented", text))


class RpcUnknown(Internal):
    """A failure that Docker reports as an unknown error (500)."""

    def __init__(self, text: str) -> None:
        super().__init__(_format_rpc_error("Unknown", text))


class OutOfSequence(RpcUnknown):
    """The object is newer than the version that the client names; clients read it and retry."""

    def __init__(self) -> None:
        super().__init__("update out of sequence")


class AmbiguousReference(InvalidArgument):
    def __init__(self, kind: str, reference: str, count: int) -> None:
        super().__init__(f"{kind} {reference} is ambiguous ({count} matches found)")

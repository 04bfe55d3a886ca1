"""Failures between nodes: as JSON on the wire, as the same kind of exception at the other end."""

import msgspec

from sampan import errors
from sampan.errors import Internal, SampanError
from sampan.swarm.store.interface import NoQuorum, OutOfDate

# The error class and HTTP status of each kind. Nodes of older versions rely on the keys. The first
# class that an error is an instance of determines its kind.
_KINDS: dict[str, tuple[type[SampanError], int]] = {
    "NoQuorum": (NoQuorum, 503),
    "OutOfDate": (OutOfDate, 409),
    "InvalidArgument": (errors.InvalidArgument, 400),
    "NotFound": (errors.NotFound, 404),
    "AlreadyExists": (errors.AlreadyExists, 409),
    "Conflict": (errors.Conflict, 409),
    "Denied": (errors.Denied, 403),
    "Unauthenticated": (errors.Unauthenticated, 401),
    "Unavailable": (errors.Unavailable, 503),
    "Unsupported": (errors.Unsupported, 501),
    "Cancelled": (errors.Cancelled, 499),
    "DataLoss": (errors.DataLoss, 500),
    "Internal": (errors.Internal, 500),
}


class PeerErrorBody(msgspec.Struct, frozen=True, kw_only=True):
    kind: str
    message: str


def encode(error: SampanError) -> tuple[int, bytes]:
    """Return the HTTP status and the body that report an error to another node.

    The body has only the kind and the message, not the hint.
    """
    matching = (kind for kind, (error_class, _) in _KINDS.items() if isinstance(error, error_class))
    kind = next(matching, "Internal")
    _, status = _KINDS[kind]
    return status, msgspec.json.encode(PeerErrorBody(kind=kind, message=error.message))


def decode(body: bytes) -> SampanError:
    """Return the error that another node reports; Internal for an unknown kind or a bad body.

    NoQuorum and OutOfDate get their default messages.
    """
    try:
        reported = msgspec.json.decode(body, type=PeerErrorBody)
    except msgspec.DecodeError:
        return Internal("the response is not from a Sampan node: check the address and the port")
    error_class, _ = _KINDS.get(reported.kind, _KINDS["Internal"])
    if error_class is NoQuorum:
        return NoQuorum()
    if error_class is OutOfDate:
        return OutOfDate()
    return error_class(reported.message)

"""Encodes errors as JSON for other nodes, and decodes them into the same exception class."""

import msgspec

from sampan import errors
from sampan.errors import Internal, SampanError
from sampan.swarm.store.interface import NoQuorum, OutOfDate

# The first class that an error is an instance of decides, so subclasses come first.
_STATUSES: dict[type[SampanError], int] = {
    NoQuorum: 503,
    OutOfDate: 409,
    errors.InvalidArgument: 400,
    errors.NotFound: 404,
    errors.AlreadyExists: 409,
    errors.Conflict: 409,
    errors.Denied: 403,
    errors.Unauthenticated: 401,
    errors.Unavailable: 503,
    errors.Unsupported: 501,
    errors.Cancelled: 499,
    errors.DataLoss: 500,
    errors.Internal: 500,
}
_KINDS = {kind.__name__: kind for kind in _STATUSES}


class PeerFault(msgspec.Struct, frozen=True, kw_only=True):
    kind: str
    message: str


def encode(error: SampanError) -> tuple[int, bytes]:
    """Return the HTTP status and the body that report an error to another node."""
    kind = next((kind for kind in _STATUSES if isinstance(error, kind)), Internal)
    fault = PeerFault(kind=kind.__name__, message=error.message)
    return _STATUSES.get(kind, 500), msgspec.json.encode(fault)


def decode(body: bytes) -> SampanError:
    """Return the error in another node's response; Internal if it is unknown or malformed."""
    try:
        fault = msgspec.json.decode(body, type=PeerFault)
    except msgspec.DecodeError:
        return Internal("the response is not from a Sampan node: check the address and the port")
    if fault.kind == NoQuorum.__name__:
        return NoQuorum()
    if fault.kind == OutOfDate.__name__:
        return OutOfDate()
    return _KINDS.get(fault.kind, Internal)(fault.message)

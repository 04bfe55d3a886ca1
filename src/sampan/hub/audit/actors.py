"""The actor (sender) of the current request, for the audit log.

The middleware records the address; the code that checks credentials adds the name and the access
token. Worker threads see the same, since they run in a copy of the request's context.
"""

from contextvars import ContextVar

from msgspec import Struct


class AuditActor(Struct):
    """The sender of a request; `token_id` is its access token's, "" for a password or a session."""

    address: str = ""
    name: str = ""
    token_id: str = ""


_current_actor: ContextVar[AuditActor | None] = ContextVar("asker", default=None)


def get_actor() -> AuditActor:
    """Return the sender of the current request; an empty one for commands and background work."""
    return _current_actor.get() or AuditActor()


def identify_actor(name: str, token_id: str = "") -> None:
    """Record the verified name and access token of the request's sender, if inside a request."""
    actor = _current_actor.get()
    if actor is not None:
        actor.name = name
        actor.token_id = token_id


def begin_request(address: str) -> None:
    """Set the current context's actor to an anonymous sender with this address."""
    _current_actor.set(AuditActor(address))

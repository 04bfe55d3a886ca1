"""Attributes events to their cause: a client, or an internal reason of the engine.

Each event takes the cause of the `with` block in which it is published. Tasks that a block spawns
share its cause only until the block exits, so that a container's later events are never attributed
to the client that started it.
"""

import pwd
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from functools import lru_cache

from msgspec import Struct

from sampan.linux.privileges import read_privileges

# The engine's reasons. Each can follow "stopped by".
AUTOMATIC_UPDATE = "an automatic update"
BACKUP = "a backup"
HEALTH_CHECK = "its health check"
JOB = "its job"
RESTART_POLICY = "its restart policy"
SHUTDOWN = "the engine's shutdown"
SWARM = "the swarm"
ENGINE = "the engine"  # the default, outside any block

_UNMAPPED_UID = 65534


class Cause(Struct, frozen=True):
    """The engine's `reason`, or a client: a process of this machine, or a remote `address`.

    `login_uid` is the account that logged in, before any `sudo`; None if there was no login.
    """

    reason: str = ""
    uid: int | None = None
    login_uid: int | None = None
    program: str = ""
    address: str = ""
    certificate: str = ""

    def describe(self) -> str:
        """Return the cause in words, like "ann as root (docker)".

        May block on a user lookup. Without a uid, returns the reason, "certificate NAME at
        ADDRESS", the address or "a client".
        """
        if self.uid is None:
            certificate_text = (
                self.certificate and f"certificate {self.certificate} at {self.address}"
            )
            return self.reason or certificate_text or self.address or "a client"
        user = _lookup_username(self.uid)
        if self.login_uid not in {None, self.uid}:
            user = f"{_lookup_username(self.login_uid)} as {user}"
        return f"{user} ({self.program})" if self.program else user


class _Scope(Struct):
    get_cause: Callable[[], Cause] | None  # None once the block has exited
    is_persistent: bool = False


_DEFAULT_CAUSE = Cause(ENGINE)
_current_scope: ContextVar[_Scope | None] = ContextVar("cause", default=None)


def get_current_cause() -> Cause:
    """Return the running task's cause; "the engine" outside a block or after it has exited."""
    scope = _current_scope.get()
    return scope.get_cause() if scope and scope.get_cause else _DEFAULT_CAUSE


def caused_by(reason: str, *, persistent: bool = False) -> AbstractContextManager[None]:
    """Attribute the block's events to an internal reason of the engine.

    With `persistent`, the block's tasks retain the reason after it exits, and so do all requests to
    a socket that starts listening in the block.
    """
    return _enter_scope(_Scope(lambda: Cause(reason), persistent))


def caused_by_client(find_client: Callable[[], Cause]) -> AbstractContextManager[None]:
    """Attribute the block's events to a client, unless an outer block is persistent.

    `find_client` is called only if there are events.
    """
    outer = _current_scope.get()
    return _enter_scope(_Scope(outer.get_cause if outer and outer.is_persistent else find_client))


@contextmanager
def _enter_scope(scope: _Scope) -> Iterator[None]:
    token = _current_scope.set(scope)
    try:
        yield
    finally:
        _current_scope.reset(token)
        if not scope.is_persistent:
            scope.get_cause = None


@lru_cache(32)
def _lookup_username(uid: int) -> str:
    """Return a uid's user name, or "uid N".

    In rootless mode, uid 0 is the daemon's user, and an unmapped uid is "another account".
    """
    privileges = read_privileges()
    if privileges.ids and privileges.is_rootless:
        if uid == _UNMAPPED_UID:
            return "another account"
        uid = uid or privileges.ids.root[0]
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"uid {uid}"

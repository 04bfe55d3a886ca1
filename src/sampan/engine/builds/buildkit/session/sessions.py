"""The sessions of build clients, by id.

The client opens POST /session and acts as the gRPC server on that connection. A build names its
session, and the engine calls back. The session and the build arrive on separate connections in
either order, so `get` waits briefly. A session ends with its connection.
"""

import asyncio

from sampan.errors import InvalidArgument, NotFound
from sampan.rpc.calls import GrpcCaller

CONNECT_TIMEOUT_S = 10.0


class ClientSessions:
    """The open sessions, in memory."""

    def __init__(self) -> None:
        self._callers: dict[str, GrpcCaller] = {}
        self._shared_keys: dict[str, str] = {}
        self._changed = asyncio.Condition()

    def check_id_available(self, identifier: str) -> None:
        """Check that a new session can have this id. Raises InvalidArgument."""
        if not identifier:
            raise InvalidArgument("a session needs an id")
        if identifier in self._callers:
            raise InvalidArgument(f"session {identifier} already exists")

    async def add(self, identifier: str, caller: GrpcCaller, shared_key: str = "") -> None:
        """Register a session. Raises InvalidArgument if its id is empty or in use.

        Clients use the same `shared_key` for sessions that serve the same directories.
        """
        self.check_id_available(identifier)
        async with self._changed:
            self._shared_keys[identifier] = shared_key
            self._callers[identifier] = caller
            self._changed.notify_all()

    def remove(self, identifier: str) -> None:
        self._callers.pop(identifier, None)
        self._shared_keys.pop(identifier, None)

    def get_shared_key(self, identifier: str) -> str:
        """Return the key that a session shares with others of the same directories, or ""."""
        return self._shared_keys.get(_strip_prefix(identifier), "")

    async def get(self, identifier: str) -> GrpcCaller:
        """Return a session, waiting up to `CONNECT_TIMEOUT_S` for it. Raises NotFound."""
        identifier = _strip_prefix(identifier)
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S), self._changed:
                await self._changed.wait_for(lambda: identifier in self._callers)
        except TimeoutError:
            raise NotFound(f"no active session for {identifier}") from None
        return self._callers[identifier]


def _strip_prefix(identifier: str) -> str:
    """Remove the prefix that clients add to distinguish several uses of one session."""
    return identifier.rpartition(":")[2]

"""The restricted sockets that the daemon listens on. `server/restricted` says what they allow.

    <exec-root>/sockets/<container id>    while that container runs
    <exec-root>/sockets/<name>.sock       for a host process

Each daemon binds them again. Clients wait in the backlog until the API is served.
"""

import asyncio
import os
import socket
import stat
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec import Struct

from sampan.engine.containers.live import Background

_BACKLOG = 128
_FOR_GROUP = 0o660


class SocketAccess(Struct, frozen=True):
    """The level of a restricted socket, and its `name`: its own, or its container's."""

    name: str
    level: str


# Serves the socket's clients until it is cancelled, and then disconnects them.
Serve = Callable[[socket.socket, SocketAccess], Awaitable[None]]


class SocketListeners:
    """The open restricted sockets, by file name. `full` has the unrestricted sockets."""

    def __init__(self, *, exec_root: Path, full: tuple[Path, ...], background: Background) -> None:
        self.folder = exec_root / "sockets"
        self.full = full
        self._background = background
        self._serving: dict[str, asyncio.Task[None]] = {}
        self._serve: asyncio.Future[Serve] = asyncio.get_running_loop().create_future()

    def begin(self, serve: Serve) -> None:
        """Start serving all sockets, including those opened later."""
        self._serve.set_result(serve)

    def open(self, name: str, access: SocketAccess, *, uid: int = 0, gid: int = -1) -> Path:
        """Listen at `name` in place of any earlier socket, and return its path. Raises OSError.

        Without a `gid` it gets the group and mode of the engine's main socket.
        """
        mode = _FOR_GROUP
        if gid < 0 and self.full:
            with suppress(FileNotFoundError):
                ordinary = self.full[0].stat()
                gid, mode = ordinary.st_gid, stat.S_IMODE(ordinary.st_mode)
        self.close(name)
        self.folder.mkdir(exist_ok=True)
        self.folder.chmod(0o711)
        path = self.folder / name
        with ExitStack() as undo:
            listener = undo.enter_context(socket.socket(socket.AF_UNIX))
            _bind_privately(listener, path)
            undo.callback(path.unlink)
            os.chown(path, uid, gid)
            path.chmod(mode)
            listener.listen(_BACKLOG)
            undo.pop_all()
        task = self._background.spawn(self._answer(listener, access), what=f"socket {access.name}")
        task.add_done_callback(lambda _: listener.close())
        self._serving[name] = task
        return path

    async def _answer(self, listener: socket.socket, access: SocketAccess) -> None:
        serve = await asyncio.shield(self._serve)
        await serve(listener, access)

    def close(self, name: str) -> None:
        """Remove the socket and disconnect its clients. Idempotent."""
        if task := self._serving.pop(name, None):
            task.cancel()
        try:
            (self.folder / name).unlink(missing_ok=True)
        except IsADirectoryError:  # created by `-v` while the socket was missing
            (self.folder / name).rmdir()


def _bind_privately(listener: socket.socket, path: Path) -> None:
    """Bind so that only root can connect. The path may be longer than a socket's address."""
    os.fchmod(listener.fileno(), 0o600)
    folder = os.open(path.parent, os.O_PATH | os.O_CLOEXEC)
    try:
        listener.bind(f"/proc/self/fd/{folder}/{path.name}")
    finally:
        os.close(folder)

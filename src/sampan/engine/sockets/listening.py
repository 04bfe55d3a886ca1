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

from sampan.engine.containers.live import BackgroundTasks

_BACKLOG = 128
_GROUP_MODE = 0o660


class SocketAccess(Struct, frozen=True):
    """The level of a restricted socket, and its `name`: its own, or its container's."""

    name: str
    level: str


# Serves the socket's clients until it is cancelled, and then disconnects them.
SocketHandler = Callable[[socket.socket, SocketAccess], Awaitable[None]]


class SocketListeners:
    """The open restricted sockets, by file name. `full_sockets` are the unrestricted ones."""

    def __init__(
        self, *, exec_root: Path, full: tuple[Path, ...], background: BackgroundTasks
    ) -> None:
        self.directory = exec_root / "sockets"
        self.full_sockets = full
        self._background = background
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._serve: asyncio.Future[SocketHandler] = asyncio.get_running_loop().create_future()

    def start_serving(self, serve: SocketHandler) -> None:
        """Start serving all sockets, including those opened later."""
        self._serve.set_result(serve)

    def open(self, name: str, access: SocketAccess, *, uid: int = 0, gid: int = -1) -> Path:
        """Listen at `name` in place of any earlier socket, serve it, and return its path.

        With a `gid` its mode is 660; without, it gets the group and mode of the engine's main
        socket. Raises OSError.
        """
        mode = _GROUP_MODE
        if gid < 0 and self.full_sockets:
            with suppress(FileNotFoundError):
                main_stat = self.full_sockets[0].stat()
                gid = main_stat.st_gid
                mode = stat.S_IMODE(main_stat.st_mode)
        self.close(name)
        self.directory.mkdir(exist_ok=True)
        self.directory.chmod(0o711)
        path = self.directory / name
        with ExitStack() as undo:
            listener = undo.enter_context(socket.socket(socket.AF_UNIX))
            _bind_privately(listener, path)
            undo.callback(path.unlink)
            os.chown(path, uid, gid)
            path.chmod(mode)
            listener.listen(_BACKLOG)
            undo.pop_all()
        task = self._background.spawn(
            self._serve_when_ready(listener, access), what=f"socket {access.name}"
        )
        task.add_done_callback(lambda _: listener.close())
        self._tasks[name] = task
        return path

    async def _serve_when_ready(self, listener: socket.socket, access: SocketAccess) -> None:
        """Wait for `start_serving`, then serve the socket until cancelled."""
        serve = await asyncio.shield(self._serve)
        await serve(listener, access)

    def close(self, name: str) -> None:
        """Remove the socket and disconnect its clients. Idempotent."""
        if task := self._tasks.pop(name, None):
            task.cancel()
        try:
            (self.directory / name).unlink(missing_ok=True)
        except IsADirectoryError:  # created by `-v` while the socket was missing
            (self.directory / name).rmdir()


def _bind_privately(listener: socket.socket, path: Path) -> None:
    """Bind so that only root can connect. The path may be longer than a socket's address."""
    os.fchmod(listener.fileno(), 0o600)
    dir_fd = os.open(path.parent, os.O_PATH | os.O_CLOEXEC)
    try:
        listener.bind(f"/proc/self/fd/{dir_fd}/{path.name}")
    finally:
        os.close(dir_fd)

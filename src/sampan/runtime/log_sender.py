"""Start the log sender (logs/sender.py) when it is first needed, and restart it if it dies."""

import asyncio
import logging
import os
import socket
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sampan.lib.log import fields

RESTART_DELAY_S = 1.0

log = logging.getLogger(__name__)


class LogSenderProcess:
    """Supervises the sender of the queues in `root`, which joins the given cgroups."""

    def __init__(self, root: Path, procs_files: Sequence[Path]) -> None:
        self.root = root
        self._argv = [
            sys.executable,
            "-P",
            "-m",
            "sampan.logs.sender",
            *map(str, (root, *procs_files)),
        ]
        self._task: asyncio.Task[None] | None = None

    def resume(self) -> None:
        """Start the sender if an earlier daemon left queues."""
        if self.root.exists() and any(path.is_dir() for path in self.root.iterdir()):
            self.ensure_running()

    def ensure_running(self) -> None:
        """Prepare `root` for monitors, and start the sender unless it runs."""
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.mkfifo(self.root / "wake", 0o600)
        if self._task is None:
            self._task = asyncio.create_task(self._supervise())

    async def close(self) -> None:
        """Disconnect from the sender, which exits once it is idle."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait([self._task])
            self._task = None

    async def _supervise(self) -> None:
        """Run a sender forever, restarting it after a delay; errors are logged."""
        while True:
            try:
                await self._run_once()
            except (OSError, ValueError) as error:
                log.error(fields("log sender failed", why=error))
            await asyncio.sleep(RESTART_DELAY_S)

    async def _run_once(self) -> None:
        """Start a sender in its own session, and log its reports until it exits.

        Then waits `RESTART_DELAY_S` and reaps it. Cancellation only disconnects from the sender.
        """
        parent_socket, child_socket = socket.socketpair()
        with parent_socket, child_socket:
            pid = os.posix_spawn(  # noqa: ASYNC221 - returns at once
                self._argv[0],
                self._argv,
                os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
                file_actions=[(os.POSIX_SPAWN_DUP2, child_socket.fileno(), fd) for fd in range(3)],
                setsid=True,
                setsigmask=[],
            )
            reader, writer = await asyncio.open_connection(sock=parent_socket.dup())
        log.info(fields("log sender started", pid=pid))
        try:
            async for line in reader:
                log.warning(fields("log sender", says=line.decode(errors="replace").rstrip()))
        finally:
            writer.close()
        log.warning(fields("log sender gone, starting another", pid=pid))
        await asyncio.sleep(RESTART_DELAY_S)
        with suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)  # noqa: ASYNC222 - does not wait

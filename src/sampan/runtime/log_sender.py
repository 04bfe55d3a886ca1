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

RESTART_S = 1.0

log = logging.getLogger(__name__)


class LogSenderProcess:
    """Supervises the sender of the queues in `root`, which joins the given cgroups."""

    def __init__(self, root: Path, groups: Sequence[Path]) -> None:
        self.root = root
        self._argv = [sys.executable, "-P", "-m", "sampan.logs.sender", *map(str, (root, *groups))]
        self._watch: asyncio.Task[None] | None = None

    def resume(self) -> None:
        """Start the sender if an earlier daemon left queues."""
        if self.root.exists() and any(path.is_dir() for path in self.root.iterdir()):
            self.ensure()

    def ensure(self) -> None:
        """Prepare `root` for monitors, and start the sender unless it runs."""
        self.root.mkdir(mode=0o700, parents=True, exist_ok=True)
        with suppress(FileExistsError):
            os.mkfifo(self.root / "wake", 0o600)
        if self._watch is None:
            self._watch = asyncio.create_task(self._keep_running())

    async def close(self) -> None:
        """Disconnect from the sender, which exits once it is idle."""
        if self._watch is not None:
            self._watch.cancel()
            await asyncio.wait([self._watch])
            self._watch = None

    async def _keep_running(self) -> None:
        while True:
            try:
                await self._run_once()
            except (OSError, ValueError) as error:
                log.error(fields("log sender failed", why=error))
            await asyncio.sleep(RESTART_S)

    async def _run_once(self) -> None:
        """Start a sender and log its reports until it exits."""
        ours, theirs = socket.socketpair()
        with ours, theirs:
            pid = os.posix_spawn(  # noqa: ASYNC221 - returns at once
                self._argv[0],
                self._argv,
                os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path))},
                file_actions=[(os.POSIX_SPAWN_DUP2, theirs.fileno(), fd) for fd in range(3)],
                setsid=True,
                setsigmask=[],
            )
            reader, writer = await asyncio.open_connection(sock=ours.dup())
        log.info(fields("log sender started", pid=pid))
        try:
            async for line in reader:
                log.warning(fields("log sender", says=line.decode(errors="replace").rstrip()))
        finally:
            writer.close()
        log.warning(fields("log sender gone, starting another", pid=pid))
        await asyncio.sleep(RESTART_S)
        with suppress(ChildProcessError):
            os.waitpid(pid, os.WNOHANG)  # noqa: ASYNC222 - does not wait

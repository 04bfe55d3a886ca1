"""Process file descriptors (pidfd): process references that are safe from pid reuse."""

import asyncio
import os
from typing import Self

from sampan.linux import libc


class PidFd:
    """An open pidfd of any process; it gives no exit status."""

    def __init__(self, fd: int) -> None:
        self._fd = fd

    @classmethod
    def open(cls, pid: int) -> Self:
        """Open a process's descriptor. Raises ProcessLookupError if there's no such process."""
        return cls(libc.pidfd_open(pid))

    def send_signal(self, signum: int) -> None:
        """Send a signal. Raises ProcessLookupError if the process has exited."""
        libc.pidfd_send_signal(self._fd, signum)

    async def wait(self) -> None:
        """Wait until the process has exited."""
        loop = asyncio.get_running_loop()
        exited = loop.create_future()

        def wake() -> None:
            if not exited.done():
                exited.set_result(None)

        loop.add_reader(self._fd, wake)
        try:
            await exited
        finally:
            loop.remove_reader(self._fd)

    def close(self) -> None:
        if self._fd >= 0:
            os.close(self._fd)
            self._fd = -1


def read_start_tick(pid: int) -> int | None:
    """Return the clock tick at which the process started; None if there's no such process.

    Together with the pid, it identifies one process until the next boot.
    """
    try:
        with open(f"/proc/{pid}/stat", "rb") as source:  # noqa: PTH123 - procfs, hot path
            return int(source.read().rsplit(b")", 1)[1].split()[19])
    except (FileNotFoundError, ProcessLookupError):
        return None

"""Report when a container's memory runs out, and count its OOM kills.

`path` is the cgroup's memory.oom_control (version 1) or memory.events (version 2). Version 1
signals an eventfd whenever memory runs out, even if the OOM killer is disabled; version 2
makes the file itself ready (POLLPRI), for other events too, so kills are counted to detect an OOM.
"""

from __future__ import annotations

import os
import select
import time

from sampan.runtime.monitor import files
from sampan.runtime.monitor.loop import READ, Loop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

_V1_NAME = "memory.oom_control"


class OomWatch:
    """Watches the cgroup's file at `path`, and calls `on_oom` whenever memory runs out.

    `last_oom_ns` is the last such time, and `is_at_limit` whether the cgroup's own limit was the
    cause.
    """

    def __init__(self, loop: Loop, path: str, tell: Callable[[], object]) -> None:
        self._loop = loop
        self._path = path
        self._tell = tell
        self._fds: list[int] = []
        self._kills = self.told_ns = 0
        self.is_at_limit = False

    @property
    def kills(self) -> int:
        try:
            return _count_kills(files.read(self._path))
        except OSError:
            return 0

    def begin(self) -> None:
        """Start watching; do nothing if the cgroup's file is unavailable."""
        try:
            if self._path.endswith(_V1_NAME):
                self._begin_v1()
            elif self._path:
                self._open(self._path)
                self._loop.watch(self._fds[0], select.POLLPRI, self._on_change)
        except OSError:
            self.end()

    def check(self) -> None:
        """Check for an OOM event now, without waiting for the loop's next round."""
        if self._fds and self._path.endswith(_V1_NAME):
            self._on_signal()
        elif self._fds:
            self._on_change()

    def _open(self, path: str, flags: int = os.O_RDONLY) -> int:
        self._fds.append(os.open(path, flags | os.O_CLOEXEC))
        return self._fds[-1]

    def _begin_v1(self) -> None:
        """Register an eventfd for cgroup v1's out-of-memory notifications, and watch it."""
        events = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._fds.append(events)
        control = self._open(self._path)
        folder = self._path.removesuffix(_V1_NAME)
        register = self._open(f"{folder}cgroup.event_control", os.O_WRONLY)
        os.write(register, b"%d %d" % (events, control))
        os.close(self._fds.pop())
        self._loop.watch(events, READ, self._on_signal)

    def _on_signal(self, _events: int = 0) -> None:
        """Report an out-of-memory event of cgroup v1, or stop if the group was removed."""
        try:
            os.eventfd_read(self._fds[0])
        except BlockingIOError:
            return
        if os.path.exists(self._path):  # removing the group signals, too
            self.told_ns = time.time_ns()
            self.is_at_limit = True
            self._tell()
        else:
            self.end()

    def _on_change(self, _events: int = 0) -> None:
        """Report new OOM kills in cgroup v2's events file, or stop if the group is gone."""
        try:  # a single read clears the event; systemd may be removing the cgroup
            text = os.pread(self._fds[0], 4096, 0)
        except OSError:  # the group is gone
            self.end()
            return
        if (kills := _count_kills(text)) > self._kills:
            self._kills = kills
            self.told_ns, self.is_at_limit = time.time_ns(), b"\noom 0\n" not in text
            self._tell()

    def end(self) -> None:
        """Stop watching. Idempotent."""
        for fd in self._fds:
            self._loop.forget(fd)
            os.close(fd)
        self._fds = []


def _count_kills(text: bytes) -> int:
    """Return the `oom_kill` counter in the text of a cgroup's memory file, or 0."""
    rows = (row.split() for row in text.splitlines())
    return next((int(row[1]) for row in rows if row[0] == b"oom_kill"), 0)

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

_V1_CONTROL_FILE = "memory.oom_control"


class OomWatch:
    """Watches the cgroup's file at `path`, and calls `on_oom` whenever memory runs out.

    `last_oom_ns` is the last such time, and `is_at_limit` whether the cgroup's own limit was the
    cause.
    """

    def __init__(self, loop: Loop, path: str, on_oom: Callable[[], object]) -> None:
        self._loop = loop
        self._path = path
        self._on_oom = on_oom
        self._fds: list[int] = []
        self._kills = self.last_oom_ns = 0
        self.is_at_limit = False

    @property
    def kills(self) -> int:
        """The cgroup's current count of OOM kills; 0 if its file cannot be read."""
        try:
            return _count_kills(files.read(self._path))
        except OSError:
            return 0

    def start(self) -> None:
        """Start watching; do nothing if the cgroup's file is unavailable."""
        try:
            if self._path.endswith(_V1_CONTROL_FILE):
                self._start_v1()
            elif self._path:
                self._open(self._path)
                self._loop.watch(self._fds[0], select.POLLPRI, self._on_v2_event)
        except OSError:
            self.stop()

    def check(self) -> None:
        """Check for an OOM event now, and call `on_oom` for a new one; a no-op unless watching."""
        if self._fds and self._path.endswith(_V1_CONTROL_FILE):
            self._on_v1_event()
        elif self._fds:
            self._on_v2_event()

    def _open(self, path: str, flags: int = os.O_RDONLY) -> int:
        """Open a file and return its descriptor, which `stop` closes."""
        self._fds.append(os.open(path, flags | os.O_CLOEXEC))
        return self._fds[-1]

    def _start_v1(self) -> None:
        """Register an eventfd for cgroup v1's out-of-memory notifications, and watch it."""
        event_fd = os.eventfd(0, os.EFD_CLOEXEC | os.EFD_NONBLOCK)
        self._fds.append(event_fd)
        control_fd = self._open(self._path)
        directory = self._path.removesuffix(_V1_CONTROL_FILE)
        register_fd = self._open(f"{directory}cgroup.event_control", os.O_WRONLY)
        os.write(register_fd, b"%d %d" % (event_fd, control_fd))
        os.close(self._fds.pop())
        self._loop.watch(event_fd, READ, self._on_v1_event)

    def _on_v1_event(self, _events: int = 0) -> None:
        """Report a pending out-of-memory event of cgroup v1, or stop if the group was removed.

        Sets `last_oom_ns`, and `is_at_limit` to True.
        """
        try:
            os.eventfd_read(self._fds[0])
        except BlockingIOError:
            return
        if os.path.exists(self._path):  # removing the group signals, too
            self.last_oom_ns = time.time_ns()
            self.is_at_limit = True
            self._on_oom()
        else:
            self.stop()

    def _on_v2_event(self, _events: int = 0) -> None:
        """Report new OOM kills in cgroup v2's events file, or stop if the group is gone.

        Sets `last_oom_ns`, and `is_at_limit` according to whether the `oom` counter is nonzero.
        """
        try:  # a single read clears the event; systemd may be removing the cgroup
            text = os.pread(self._fds[0], 4096, 0)
        except OSError:  # the group is gone
            self.stop()
            return
        if (kills := _count_kills(text)) > self._kills:
            self._kills = kills
            self.last_oom_ns = time.time_ns()
            self.is_at_limit = b"\noom 0\n" not in text
            self._on_oom()

    def stop(self) -> None:
        """Stop watching. Idempotent."""
        for fd in self._fds:
            self._loop.forget(fd)
            os.close(fd)
        self._fds = []


def _count_kills(text: bytes) -> int:
    """Return the `oom_kill` counter in the text of a cgroup's memory file, or 0."""
    rows = (row.split() for row in text.splitlines())
    return next((int(row[1]) for row in rows if row[0] == b"oom_kill"), 0)

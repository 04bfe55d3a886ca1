"""The event loop of a monitor: one thread, poll(2), timers, children.

`Loop` calls a handler with its descriptor's events. A forgotten descriptor gets no more events,
even in the same iteration, because its number may have been reused. Handler exceptions are reported
but never stop the loop, since the container would die with the monitor. A failed handler's
descriptor is briefly suspended, to avoid a busy loop.

`Children` reaps all child processes: those spawned here and, because the monitor is a subreaper,
those orphaned by the OCI runtime.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # `signal` would load enum, see plainjson
import os
import select
import time

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    Handler = Callable[[int], object]

READ = select.POLLIN
WRITE = select.POLLOUT
# A hangup or an error.
HUNG = select.POLLHUP | select.POLLERR | select.POLLNVAL
# How long `suspend` stops polling a descriptor by default.
REST_S = 1.0


def _ignore_error(_error: Exception) -> None:
    return


class Loop:
    def __init__(self) -> None:
        self.report: Callable[[Exception], object] = _ignore_error  # receives unexpected errors
        self._poll = select.poll()
        self._handlers: dict[int, Handler] = {}
        self._events: dict[int, int] = {}  # fd -> event mask
        self._suspended: set[int] = set()
        self._forgotten: set[int] = set()
        self._timers: dict[int, tuple[float, Callable[[], None]]] = {}
        self._last_timer_id = 0
        self.running = True

    def watch(self, fd: int, events: int, handler: Handler) -> None:
        """Call `handler` with the ready events of `fd`, replacing any earlier registration."""
        self._poll.register(fd, events)
        self._handlers[fd] = handler
        self._events[fd] = events

    def change(self, fd: int, events: int) -> None:
        """Set the poll events that a watched descriptor waits for; ignore an unwatched one."""
        if self._events.get(fd, events) != events:
            self._events[fd] = events
            if fd not in self._suspended:
                self._poll.modify(fd, events)

    def forget(self, fd: int) -> None:
        """Stop watching `fd`, also for events already polled. Does nothing if it's unwatched."""
        if self._handlers.pop(fd, None) is not None:
            del self._events[fd]
            self._forgotten.add(fd)
            if fd in self._suspended:
                self._suspended.remove(fd)
            else:
                self._poll.unregister(fd)

    def suspend(self, fd: int, seconds: float = REST_S) -> None:
        """Stop polling `fd` for `seconds`, even for events that cannot be masked (POLLHUP)."""
        handler = self._handlers.get(fd)
        if handler is None or fd in self._suspended:
            return
        self._poll.unregister(fd)
        self._suspended.add(fd)

        def resume() -> None:
            if fd in self._suspended and self._handlers.get(fd) is handler:
                self._suspended.remove(fd)
                self._poll.register(fd, self._events[fd])

        self.call_later(seconds, resume)

    def call_later(self, seconds: float, callback: Callable[[], None]) -> int:
        """Call `callback` once after `seconds`; return a timer ID for `cancel`."""
        self._last_timer_id += 1
        self._timers[self._last_timer_id] = (time.monotonic() + seconds, callback)
        return self._last_timer_id

    def cancel(self, timer: int) -> None:
        """Cancel a timer; ignore an unknown or expired ID."""
        self._timers.pop(timer, None)

    def run(self) -> None:
        """Dispatch events and timers while `running`; suspend a descriptor whose handler raises."""
        while self.running:
            ready = self._poll.poll(self._compute_timeout_ms())
            self._forgotten.clear()
            for fd, events in ready:
                if fd not in self._forgotten and not self.guard(self._handlers[fd], events):
                    self.suspend(fd)
            self._run_due_timers()

    def guard(self, callback: Callable[..., object], *arguments: object) -> bool:
        """Call `callback` and return True; if it raises, report the error and return False."""
        try:
            callback(*arguments)
        except Exception as error:  # noqa: BLE001 - reported
            self.report(error)
            return False
        return True

    def _compute_timeout_ms(self) -> int | None:
        """Return the milliseconds until the next timer is due, or None without timers."""
        if not self._timers:
            return None
        next_due_s = min(due_s for due_s, _ in self._timers.values())
        return max(0, int((next_due_s - time.monotonic()) * 1000) + 1)

    def _run_due_timers(self) -> None:
        """Call the callbacks of all timers that are due."""
        if not self._timers:
            return
        now = time.monotonic()
        for timer_id, (due_s, callback) in list(self._timers.items()):
            if due_s <= now and self._timers.pop(timer_id, None) is not None:
                self.guard(callback)


class Children:
    """The reaper of child processes. A status is the exit code, or 128 + n for signal n."""

    def __init__(self, loop: Loop) -> None:
        """Install the process's SIGCHLD handler and wakeup descriptor, and watch it in `loop`."""
        self._callbacks: dict[int, Callable[[int], None]] = {}
        self._unclaimed_statuses: dict[int, int] = {}
        self._launching = 0
        self._guard = loop.guard
        self._wakeup_fd, wakeup_write_fd = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        _signal.signal(_signal.SIGCHLD, lambda *_: None)
        _signal.set_wakeup_fd(wakeup_write_fd, warn_on_full_buffer=False)
        loop.watch(self._wakeup_fd, READ, self._reap)

    def count_launches(self, change: int) -> None:
        """Count runtime calls (+1, then -1) during which statuses of unknown children are kept."""
        self._launching += change
        if not self._launching:
            self._unclaimed_statuses.clear()

    def expect(self, pid: int, callback: Callable[[int], None]) -> None:
        """Call `callback` with the status of child `pid` when it exits.

        Calls immediately if the child was already reaped, with 255 if its status is unknown.
        """
        try:
            os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
        except ChildProcessError:  # reaped before the runtime reported its pid
            callback(self._unclaimed_statuses.pop(pid, 255))
        else:
            self._callbacks[pid] = callback

    def _reap(self, _events: int) -> None:
        """Reap all exited children, and call their callbacks with their statuses.

        The status of an unexpected child is kept for `expect` only during a launch.
        """
        try:
            os.read(self._wakeup_fd, 4096)
        except BlockingIOError:
            pass
        while True:
            try:
                pid, wait_status = os.waitpid(-1, os.WNOHANG)
            except ChildProcessError:
                return
            if pid == 0:
                return
            code = os.waitstatus_to_exitcode(wait_status)
            status = code if code >= 0 else 128 - code
            callback = self._callbacks.pop(pid, None)
            if callback is not None:
                self._guard(callback, status)
            elif self._launching:
                self._unclaimed_statuses[pid] = status

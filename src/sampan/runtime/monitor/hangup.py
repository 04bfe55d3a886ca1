"""Wait for activity on a terminal that no process in the container has open.

systemd opens and closes its console for each message. In between, poll(2) would report POLLHUP
continuously; an edge-triggered epoll is quiet until something happens on the terminal.
"""

from __future__ import annotations

import select

from sampan.runtime.monitor.loop import READ, Loop

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable


class HangupWatch:
    """Calls `on_activity` once, when the pty's master may be readable again."""

    def __init__(self, loop: Loop, master: int, on_activity: Callable[[], object]) -> None:
        self._loop = loop
        self._on_activity = on_activity
        self._epoll = select.epoll()
        self._epoll.register(master, select.EPOLLIN | select.EPOLLET)
        self._timer = 0
        if any(events & select.EPOLLIN for _, events in self._epoll.poll(0)):
            self._timer = loop.call_later(0, self._fire)  # written since the hangup was seen
        else:
            loop.watch(self._epoll.fileno(), READ, self._fire)

    def _fire(self, _events: int = 0) -> None:
        """Stop watching the terminal, and call `on_activity`."""
        self.close()
        self._on_activity()

    def close(self) -> None:
        """Stop watching, without calling `on_activity`. Idempotent."""
        if not self._epoll.closed:
            self._loop.cancel(self._timer)
            self._loop.forget(self._epoll.fileno())
            self._epoll.close()

"""Report unexpected monitor errors in the daemon's log, with a traceback in monitor.err.

The container keeps running and an error may repeat, so the number of reports is limited.
"""

from __future__ import annotations

NAME = "monitor.err"
LIMIT = 20

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable


def write_trace(error: Exception) -> None:
    """Append the traceback to monitor.err in the working directory, ignoring I/O errors."""
    import traceback  # large, and only for bugs

    try:
        with open(NAME, "a") as out:
            traceback.print_exception(error, file=out)
    except OSError:
        return


class MonitorNotice(Exception):
    """A message for the daemon's log that needs no traceback."""


class Faults:
    """A reporter that passes the first `LIMIT` errors to `tell`, as events for the daemon."""

    def __init__(self, tell: Callable[[dict[str, object]], None]) -> None:
        self._send_event = tell
        self._count = 0

    def report(self, error: Exception) -> None:
        """Send a `fault` event, and write the traceback unless the error is a MonitorNotice.

        Does nothing after `LIMIT` reports.
        """
        self._count += 1
        if self._count > LIMIT:
            return
        if isinstance(error, MonitorNotice):
            self._send_event({"event": "fault", "what": str(error)})
            return
        write_trace(error)
        self._send_event({"event": "fault", "what": f"{type(error).__name__}: {error}"})

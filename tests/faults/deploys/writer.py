"""A client that keeps writing through the domain, and remembers what was acknowledged."""

import http.client
import itertools
import threading
import time
from contextlib import contextmanager
from pathlib import Path

from faults.deploys.project import DOMAIN

_INTERVAL_S = 0.3


class Writer:
    def __init__(self, server):
        self._server = server
        self.acknowledged = []  # only ever appended to
        self.failure_times = []  # when the failed requests began, on the monotonic clock
        self._reverted = set()

    def write(self, name="probe"):
        """Return whether the site acknowledges a write."""
        try:
            response = self._server.fetch(DOMAIN, f"/cgi-bin/write?{name}", method="POST")
        except (OSError, http.client.HTTPException):
            return False
        return response == (200, f"ok {name}")

    @contextmanager
    def running(self):
        stopped = threading.Event()

        def write_until_stopped():
            for number in itertools.count():
                if stopped.wait(_INTERVAL_S):
                    return
                began = time.monotonic()
                if self.write(f"w{number}"):
                    self.acknowledged.append(f"w{number}")
                else:
                    self.failure_times.append(began)

        thread = threading.Thread(target=write_until_stopped)
        thread.start()
        try:
            yield
        finally:
            stopped.set()
            thread.join()

    def locate_volume(self):
        return Path(self._server.call("GET", "/volumes/shop_data")["Mountpoint"])

    def list_stored(self):
        log = self.locate_volume() / "log"
        return log.read_text().split() if log.exists() else []

    def list_lost(self):
        expected = [name for name in self.acknowledged if name not in self._reverted]
        stored = set(self.list_stored())
        return [name for name in expected if name not in stored]

    def accept_revert(self, retained_count):
        """Accept the loss of all but the first writes: the user has asked for older data."""
        self._reverted |= set(self.list_lost()) - set(self.acknowledged[:retained_count])

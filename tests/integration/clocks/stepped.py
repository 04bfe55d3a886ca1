"""A time of day that steps for one real daemon or hub, while its monotonic clock goes on.

    engine = Engine()
    clock = SteppedClock(engine.home)
    engine.program = clock.program      # before it starts
    clock.set_ahead(30 * 86400)         # at any time; it lasts through restarts

The program's monitors and its children in Python have the same clock. Other programs (restic, etcd,
containers) and the times of files keep the machine's. libfaketime would reach those neither, and
Debian 12's makes Python's `time.sleep` fail.
"""

import time
from pathlib import Path

from integration.forks import SAMPAN
from support.programs import write_script


class SteppedClock:
    """`program` is `sampan`, or `original`, on this clock. Its two files are made in `folder`."""

    def __init__(self, folder: Path, original: Path = SAMPAN) -> None:
        self.ahead_ns = 0
        self._link = folder / "clock"
        variables = (
            f"PYTHONPATH='{Path(__file__).with_name('site')}' SAMPAN_TEST_CLOCK='{self._link}'"
        )
        self.program = write_script(folder / "stepped", f"{variables} exec '{original}' \"$@\"")

    def set_ahead(self, seconds: float) -> None:
        """Step to so many seconds after the true time: 0 corrects the clock, less sets it back."""
        self.ahead_ns = round(seconds * 1e9)
        draft = self._link.with_suffix(".new")
        draft.symlink_to(str(self.ahead_ns))
        draft.replace(self._link)

    def step(self, seconds: float) -> None:
        self.set_ahead(self.ahead_ns / 1e9 + seconds)

    def now_ns(self) -> int:
        return time.time_ns() + self.ahead_ns

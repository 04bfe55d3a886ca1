"""Move the time of day of this Python process by the seconds in a file (see ../stepped.py).

Python loads this module by itself when its folder is on PYTHONPATH. The zygote of monitors heeds
no such variable, so it is started through this file.
"""

import ctypes
import datetime as dt
import gc
import os
import runpy
import subprocess
import sys
import time

VARIABLE = "SAMPAN_TEST_CLOCK"


def move_clock(path):
    real_ns = time.time_ns

    def now_ns():
        try:
            return real_ns() + int(os.readlink(path))  # noqa: PTH115 - a monitor has no pathlib
        except FileNotFoundError:
            return real_ns()

    def now(kind, tz=None):
        return kind.fromtimestamp(time.time(), tz)

    time.time_ns = now_ns
    time.time = lambda: now_ns() / 1e9
    # `datetime` asks the C library itself, and its class takes no assignment
    gc.get_referents(dt.datetime.__dict__)[0]["now"] = classmethod(now)
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(dt.datetime))


def pass_on_to_zygote(path):
    start = subprocess.Popen.__init__

    def start_moved(self, args, *more, **options):
        if isinstance(args, list) and args[3:] and str(args[3]).endswith("zygote.py"):
            args = [*args[:3], __file__, path, *args[3:]]
        start(self, args, *more, **options)

    subprocess.Popen.__init__ = start_moved


if __name__ == "__main__":
    move_clock(sys.argv[1])
    del sys.argv[:2]
    runpy.run_path(sys.argv[0], run_name="__main__")
elif VARIABLE in os.environ:
    move_clock(os.environ[VARIABLE])
    pass_on_to_zygote(os.environ[VARIABLE])

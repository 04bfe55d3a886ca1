"""Quick restarts for tests that kill the daemon: most of a start is imports, which a fork saves.

As a program, this file loads the daemon's modules and forks a daemon for each line of its input.
"""

import gc
import io
import json
import os
import select
import signal
import subprocess
import sys
from contextlib import suppress

from integration.harness import ROOT, Engine, eventually


class ForkedDaemon:
    """What `Engine` needs of a `Popen`; the exit status isn't known."""

    def __init__(self, pid, args):
        self.pid, self.args = pid, args
        self._pidfd = io.FileIO(os.pidfd_open(pid))

    def poll(self, limit_s=0):
        if not self._pidfd.closed and select.select([self._pidfd], [], [], limit_s)[0]:
            self._pidfd.close()
        return 0 if self._pidfd.closed else None

    def wait(self, limit_s=None):
        assert self.poll(limit_s) is not None, "the daemon doesn't end"

    def send_signal(self, number):
        with suppress(ValueError, ProcessLookupError):  # it has ended
            signal.pidfd_send_signal(self._pidfd.fileno(), number)

    def kill(self):
        self.send_signal(signal.SIGKILL)


class ForkingEngine(Engine):
    """An engine whose first daemon with given options is the real program; later ones are forks."""

    def __init__(self, forker):
        super().__init__()
        self._forker, self._known = forker, None

    def start(self):
        if self._known != self.options:
            self._known = self.options
            super().start()
            return
        args = self.process.args
        self._forker.stdin.write(json.dumps([self.log, *args[2:]], default=str) + "\n")
        self.process = ForkedDaemon(int(self._forker.stdout.readline()), args)
        eventually(lambda: self._answers() or self.process.poll() is not None)
        assert self.process.poll() is None, f"the daemon ended:\n{self.log.read_text()[-3000:]}"


def start_forker():
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    return subprocess.Popen([sys.executable, "-m", __name__], cwd=ROOT / "tests", **pipes)


if __name__ == "__main__":
    from sampan.daemon import late_parts, main, wiring  # noqa: F401 - loaded once for all forks

    gc.freeze()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    for log, *words in map(json.loads, sys.stdin):
        if not (pid := os.fork()):
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
            os.dup2(os.open(log, os.O_WRONLY | os.O_APPEND), 1)
            os.dup2(1, 2)
            sys.exit(main.entry(words))
        os.write(1, b"%d\n" % pid)

"""A program on a pseudo-terminal, as a user at a keyboard has it."""

import os
import pty
import select
import subprocess
import time
from contextlib import AbstractContextManager, suppress

from support.screens import LOGIN

WAIT_S = 60


class Terminal(AbstractContextManager):
    """`type` writes keys, `until` reads to a text, `end` waits for the status."""

    def __init__(self, argv, folder, environment):
        self._master, slave = pty.openpty()
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), slave)
        self.process = subprocess.Popen([*LOGIN, *argv], cwd=folder, env=environment, **streams)
        os.close(slave)
        self.seen = ""

    def type(self, keys):
        os.write(self._master, keys.encode())

    def until(self, text):
        """Return what was read since the text before."""
        deadline = time.monotonic() + WAIT_S
        while text not in self.seen:
            data = b""
            if select.select([self._master], [], [], max(deadline - time.monotonic(), 0))[0]:
                with suppress(OSError):  # the other end is closed
                    data = os.read(self._master, 65536)
            assert data, f"{text!r} never came: {self.seen!r}"
            self.seen += data.decode(errors="replace")
        before, _, self.seen = self.seen.partition(text)
        return before + text

    def end(self):
        return self.process.wait(WAIT_S)

    def __exit__(self, *_):
        self.process.kill()
        self.end()
        os.close(self._master)

"""A program in an emulated terminal, for tests of what remains on the screen."""

import os
import pty
import select
import subprocess
import termios
import time
from contextlib import AbstractContextManager

import pyte

ROWS = 24
WIDTHS = (80, 40)
WAIT_S = 120
# The program controls the terminal and receives Ctrl-C, even if the tests are a background job.
LOGIN = ("env", "--default-signal=INT", "setsid", "--ctty")


class ScrollingScreen(pyte.Screen):
    """A screen that keeps the lines that scroll away."""

    def __init__(self, columns):
        super().__init__(columns, ROWS)
        self.scrollback = []

    def index(self):
        if self.cursor.y == ROWS - 1:
            self.scrollback.append("".join(self.buffer[0][x].data for x in range(self.columns)))
        super().index()


class EmulatedTerminal(AbstractContextManager):
    def __init__(self, argv, environment, columns, cwd=None):
        self._screen = ScrollingScreen(columns)
        self._stream = pyte.ByteStream(self._screen)
        self._master, slave = pty.openpty()
        termios.tcsetwinsize(slave, (ROWS, columns))
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), slave)
        environment = {name: value for name, value in environment.items() if name != "NO_COLOR"}
        self.process = subprocess.Popen([*LOGIN, *argv], cwd=cwd, env=environment, **streams)
        os.close(slave)

    @property
    def text(self):
        """The scrollback and the screen."""
        lines = self._screen.scrollback + self._screen.display
        return "\n".join(line.rstrip() for line in lines).strip("\n")

    def shows(self, text):
        """Return whether the text is visible, wherever its lines are wrapped."""
        return "".join(text.split()) in "".join(self.text.split())

    def assert_shows(self, *texts):
        assert texts
        assert [text for text in texts if not self.shows(text)] == [], self.text

    def await_text(self, text):
        deadline = time.monotonic() + WAIT_S
        while not self.shows(text):
            assert self._read(deadline), f"{text!r} never appeared:\n{self.text}"

    def press_ctrl_c(self):
        os.write(self._master, b"\x03")

    def wait(self):
        """Read all output, and return the exit status."""
        deadline = time.monotonic() + WAIT_S
        while self._read(deadline):
            pass
        return self.process.wait(WAIT_S)

    def _read(self, deadline):
        remaining_s = deadline - time.monotonic()
        assert remaining_s > 0, self.text
        assert select.select([self._master], [], [], remaining_s)[0], self.text
        try:
            self._stream.feed(os.read(self._master, 65536))
        except OSError:  # EIO: the program has closed the terminal
            return False
        return True

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self._master)

"""Where a process's output goes."""

import os
import pty
import select

import pytest

from sampan.runtime.monitor.loop import Loop
from sampan.runtime.monitor.stdio import Stdio


class Log:
    holds_back = pending = False

    def __init__(self, error: Exception | None = None) -> None:
        self.written = []
        self._error = error

    def write(self, stream: str, data: bytes) -> None:
        self.written.append((stream, data))
        if self._error is not None:
            raise self._error

    def close(self) -> None:
        return


class Process:
    """A process's streams with a loop that runs in steps."""

    def __init__(self, tmp_path, log: Log, *, terminal: bool = False) -> None:
        self.loop = Loop()
        self.reports = []
        self.loop.report = self.reports.append
        self.stdio = Stdio(
            self.loop,
            terminal=terminal,
            open_stdin=terminal,
            stdin_once=False,
            log=log,
            spool_dir=str(tmp_path),
        )

    def step(self, seconds: float = 0.02) -> None:
        self.loop.running = True
        self.loop.call_later(seconds, lambda: setattr(self.loop, "running", False))
        self.loop.run()


def test_stdout_comes_before_stderr_when_both_are_there(tmp_path):
    log = Log()
    process = Process(tmp_path, log)
    _, out, err = process.stdio.child_ends
    os.write(err, b"err\n")
    os.write(out, b"out\n")
    process.stdio.connect(-1)
    process.step()
    process.stdio.finish()
    assert log.written == [("stdout", b"out\n"), ("stderr", b"err\n")]


def test_a_log_that_fails_keeps_nothing_from_clients(tmp_path):
    process = Process(tmp_path, Log(OSError("disk")))
    ours, theirs = os.pipe()
    sent = []

    class Client:
        streams = frozenset({1})
        closed = holds_back = False
        push = staticmethod(sent.append)
        finish = staticmethod(lambda: None)
        read_input = staticmethod(lambda _: None)

    process.stdio.outlets.append(Client())
    os.write(process.stdio.child_ends[1], b"out\n")
    process.stdio.connect(-1)
    process.step()
    process.stdio.finish()
    assert sent == [b"\x01\0\0\0\0\0\0\x04out\n"]
    assert [str(one) for one in process.reports] == ["disk"]
    os.close(ours)
    os.close(theirs)


@pytest.fixture
def terminal(tmp_path):
    process = Process(tmp_path, Log(), terminal=True)
    master, slave = pty.openpty()
    path = os.ttyname(slave)
    process.stdio.connect(master)
    yield process, slave, path
    process.stdio.finish()


def test_a_terminal_that_everybody_closed_is_read_again_when_it_is_opened(terminal, tmp_path):
    process, slave, path = terminal
    log = process.stdio._log
    os.write(slave, b"1")
    os.close(slave)
    process.step()
    for text in (b"2", b"3"):
        again = os.open(path, os.O_RDWR | os.O_NOCTTY)
        os.write(again, text)
        os.close(again)
        process.step()
    assert b"".join(data for _, data in log.written) == b"123"
    assert not process.stdio.ended


def test_a_terminal_that_nobody_has_open_costs_nothing_and_takes_input_later(terminal):
    process, slave, path = terminal
    os.close(slave)
    process.step()
    assert process.loop._poll.poll(0) == []
    again = os.open(path, os.O_RDWR | os.O_NOCTTY)
    process.stdio._on_input(b"typed\n")
    process.step()
    assert select.select([again], [], [], 5)[0]
    assert os.read(again, 10) == b"typed\n"
    os.close(again)


def test_a_terminal_ends_with_its_process(terminal):
    process, slave, _ = terminal
    os.close(slave)
    process.step()
    assert process.stdio.drain()
    assert process.stdio.ended


def test_a_size_out_of_range_is_the_nearest_possible(terminal):
    process, slave, _ = terminal
    process.stdio.resize(70000, 80)
    assert os.get_terminal_size(slave) == (80, 65535)
    process.stdio.resize(-1, 80)
    assert os.get_terminal_size(slave) == (80, 65535)
    os.close(slave)

"""Where a process's output goes."""

import os
import pty
import select

import pytest

from sampan.runtime.monitor.stdio import Stdio


class Log:
    holds_back = pending = False

    def __init__(self, error=None):
        self.written = []
        self._error = error

    def write(self, stream, data):
        self.written.append((stream, data))
        if self._error is not None:
            raise self._error

    def close(self):
        return


def open_stdio(loop, folder, log, *, terminal=False):
    options = {"terminal": terminal, "open_stdin": terminal, "stdin_once": False}
    return Stdio(loop, log=log, spool_dir=str(folder), **options)


def is_idle(loop):
    return loop._poll.poll(0) == []


def test_stdout_comes_before_stderr_when_both_are_ready(loop, tmp_path):
    log = Log()
    stdio = open_stdio(loop, tmp_path, log)
    _, out, err = stdio.child_fds
    os.write(err, b"err\n")
    os.write(out, b"out\n")
    stdio.connect(-1)
    loop.step(0.02)
    stdio.finish()
    assert log.written == [("stdout", b"out\n"), ("stderr", b"err\n")]


def test_a_log_failure_does_not_withhold_output_from_clients(loop, tmp_path):
    stdio = open_stdio(loop, tmp_path, Log(OSError("disk")))
    sent = []

    class Client:
        streams = frozenset({1})
        closed = holds_back = False
        push = staticmethod(sent.append)
        finish = staticmethod(lambda: None)
        set_input_enabled = staticmethod(lambda _: None)

    stdio.clients.append(Client())
    os.write(stdio.child_fds[1], b"out\n")
    stdio.connect(-1)
    loop.step(0.02)
    stdio.finish()
    assert sent == [b"\x01\0\0\0\0\0\0\x04out\n"]
    assert [str(report) for report in loop.reports] == ["disk"]


@pytest.fixture
def terminal(loop, tmp_path):
    stdio = open_stdio(loop, tmp_path, Log(), terminal=True)
    master, slave = pty.openpty()
    path = os.ttyname(slave)
    stdio.connect(master)
    yield stdio, slave, path
    stdio.finish()


def test_a_terminal_that_everybody_closed_is_read_again_when_it_is_opened(terminal, loop):
    stdio, slave, path = terminal
    log = stdio._log
    os.write(slave, b"1")
    os.close(slave)
    loop.run_until(lambda: log.written and is_idle(loop))
    for text in (b"2", b"3"):
        again = os.open(path, os.O_RDWR | os.O_NOCTTY)
        os.write(again, text)
        os.close(again)
        loop.run_until(lambda text=text: log.written[-1][1] == text and is_idle(loop))
    assert b"".join(data for _, data in log.written) == b"123"
    assert not stdio.is_at_eof


def test_a_terminal_that_nobody_has_open_costs_nothing_and_takes_input_later(terminal, loop):
    stdio, slave, path = terminal
    os.close(slave)
    loop.run_until(lambda: is_idle(loop))
    again = os.open(path, os.O_RDWR | os.O_NOCTTY)
    stdio._on_input(b"typed\n")
    loop.run_until(lambda: select.select([again], [], [], 0)[0])
    assert os.read(again, 10) == b"typed\n"
    os.close(again)


def test_a_terminal_closes_when_its_process_exits(terminal, loop):
    stdio, slave, _ = terminal
    os.close(slave)
    loop.step(0.02)
    assert stdio.drain()
    assert stdio.is_at_eof


def test_a_size_out_of_range_is_clamped(terminal):
    stdio, slave, _ = terminal
    stdio.resize(70000, 80)
    assert os.get_terminal_size(slave) == (80, 65535)
    stdio.resize(-1, 80)
    assert os.get_terminal_size(slave) == (80, 65535)
    os.close(slave)

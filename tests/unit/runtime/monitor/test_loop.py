"""The monitor's loop, whose end would be the container's."""

import os

from sampan.runtime.monitor.loop import READ, Children, Loop


class Trial:
    def __init__(self) -> None:
        self.loop = Loop()
        self.reports = []
        self.loop.report = self.reports.append

    def run(self, seconds: float = 0.05) -> None:
        self.loop.running = True
        self.loop.call_later(seconds, lambda: setattr(self.loop, "running", False))
        self.loop.run()


def test_a_handler_that_fails_ends_nothing_and_rests():
    trial = Trial()
    failing, writing = os.pipe()
    fine, writing_too = os.pipe()
    calls = []
    trial.loop.watch(failing, READ, lambda _: 1 / 0)
    trial.loop.watch(fine, READ, lambda _: calls.append(os.read(fine, 10)))
    os.write(writing, b"x")
    os.write(writing_too, b"y")
    trial.run()
    assert calls == [b"y"]
    assert [type(one) for one in trial.reports] == [ZeroDivisionError]
    for fd in (failing, writing, fine, writing_too):
        os.close(fd)


def test_a_resting_descriptor_comes_back_and_may_be_forgotten_and_changed():
    trial = Trial()
    read, write = os.pipe()
    calls = []
    trial.loop.watch(read, READ, lambda _: calls.append(os.read(read, 10)))
    os.write(write, b"x")
    trial.loop.suspend(read, 0.02)
    trial.loop.change(read, 0)
    trial.run()
    assert calls == []
    trial.loop.suspend(read, 0.01)
    trial.loop.change(read, READ)
    trial.run()
    assert calls == [b"x"]
    trial.loop.suspend(read)
    trial.loop.forget(read)
    trial.loop.watch(read, READ, lambda _: calls.append(os.read(read, 10)))
    os.write(write, b"y")
    trial.run()
    assert calls == [b"x", b"y"]
    os.close(read)
    os.close(write)


def test_timers_and_callbacks_of_children_may_fail():
    trial = Trial()
    children = Children(trial.loop)
    statuses = []
    trial.loop.call_later(0, lambda: 1 / 0)
    for callback in (lambda _: 1 / 0, statuses.append):
        children.expect(os.posix_spawn("/bin/true", ["true"], {}), callback)
    while not statuses:
        trial.run()
    assert statuses == [0]
    assert len(trial.reports) == 2

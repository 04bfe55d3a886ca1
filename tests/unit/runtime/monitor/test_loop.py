"""The monitor's loop, whose end would be the container's."""

import os

from sampan.runtime.monitor.loop import READ, Children


def test_a_failing_handler_is_suspended_and_the_loop_continues(loop):
    failing, writing = os.pipe()
    fine, writing_too = os.pipe()
    calls = []
    loop.watch(failing, READ, lambda _: 1 / 0)
    loop.watch(fine, READ, lambda _: calls.append(os.read(fine, 10)))
    os.write(writing, b"x")
    os.write(writing_too, b"y")
    loop.step()
    assert calls == [b"y"]
    assert [type(report) for report in loop.reports] == [ZeroDivisionError]
    for fd in (failing, writing, fine, writing_too):
        os.close(fd)


def test_a_suspended_descriptor_resumes_and_can_be_removed_or_modified(loop):
    read, write = os.pipe()
    calls = []
    loop.watch(read, READ, lambda _: calls.append(os.read(read, 10)))
    os.write(write, b"x")
    loop.suspend(read, 0.02)
    loop.change(read, 0)
    loop.step()
    assert calls == []
    loop.suspend(read, 0.01)
    loop.change(read, READ)
    loop.run_until(lambda: calls)
    assert calls == [b"x"]
    loop.suspend(read)
    loop.forget(read)
    loop.watch(read, READ, lambda _: calls.append(os.read(read, 10)))
    os.write(write, b"y")
    loop.step()
    assert calls == [b"x", b"y"]
    os.close(read)
    os.close(write)


def test_timers_and_callbacks_of_children_may_fail(loop):
    children = Children(loop)
    statuses = []
    loop.call_later(0, lambda: 1 / 0)
    for callback in (lambda _: 1 / 0, statuses.append):
        children.expect(os.posix_spawn("/bin/true", ["true"], {}), callback)
    loop.run_until(lambda: statuses and len(loop.reports) >= 2)
    assert statuses == [0]
    assert len(loop.reports) == 2

"""Terminals of containers and of execs in them."""

import asyncio

import pytest

from integration.runtime.conftest import exec_of, finish, kill, rest_of
from sampan.runtime.task_spec import LaunchFailed


def of(name, *args, **options):
    return exec_of(name, *args, terminal=True, **options)


async def test_a_console_lives_on_when_nothing_has_it_open(bench):
    script = "echo one; exec </dev/null >/dev/null 2>&1; sleep 0.1; echo two >/dev/console; read x"
    script += " </dev/console; echo $x >/dev/console"
    task, stream = await bench.attend("sh", "-c", script, terminal=True, open_stdin=True)
    received = b""
    while b"two" not in received:
        received += await stream.read()
    await stream.write(b"three\n")
    received += await rest_of(stream)
    assert received.split() == [b"one", b"two", b"three", b"three"]
    assert (await finish(task)).code == 0


async def test_execs_begin_with_the_size_asked_for(bench):
    """Many at once: the program mustn't be quicker than the runtime even on a busy machine."""
    task = await bench.launch("sleep", "60")

    async def run_exec(number):
        running = await task.exec(of(f"e{number}", "stty", "size", console_size=(33, 101)))
        return await rest_of(running.stream), await running.wait()

    assert await asyncio.gather(*map(run_exec, range(16))) == [(b"33 101\r\n", 0)] * 16
    await kill(task)


async def test_an_execs_terminal_belongs_to_its_user(bench):
    task = await bench.launch("sleep", "60")
    for number in range(2):
        script = "stat -c %u /dev/pts/[0-9]*; grep Seccomp: /proc/self/status"
        spec = of(f"e{number}", "sh", "-c", script, uid=1000, terminal_owner=1000)
        running = await task.exec(spec)
        assert (await rest_of(running.stream)).split() == [b"1000", b"Seccomp:", b"2"]
    await kill(task)


async def test_an_exec_that_cannot_run_reports_the_reason_with_and_without_a_terminal(bench):
    task = await bench.launch("sleep", "60")
    for terminal in (True, False):
        for command, code, text in (
            ("nosuch", 127, "executable file not found in $PATH"),
            ("/etc/text", 126, "permission denied"),
        ):
            with pytest.raises(LaunchFailed, match="OCI runtime exec failed") as failure:
                await task.exec(exec_of("e", command, terminal=terminal))
            assert failure.value.exit_code == code
            assert failure.value.message.endswith(f'exec: "{command}": {text}: unknown')
    await kill(task)

"""Tasks with the real zygote, monitor, OCI runtime and kernel."""

import asyncio
import os
import shutil
import signal
import threading
from contextlib import suppress
from pathlib import Path

import pytest

from integration.containers.waiting import eventually
from integration.runtime.conftest import attach, exec_of, finish, kill, output, rest_of
from sampan.errors import Conflict
from sampan.linux.cgroups import CgroupVersion
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.task_spec import LaunchFailed
from sampan.wire.containers import HostSettings
from sampan.wire.stdcopy import Stream


async def test_output_is_framed_logged_and_the_exit_code_known(bench):
    task, stream = await bench.attend("sh", "-c", "echo out; echo err >&2; exit 3")
    assert task.pid > 0
    assert task.started_ns > 0
    status = await task.wait()
    assert (status.code, status.oom_killed) == (3, False)
    data = await rest_of(stream)
    assert output(data) == b"out\n"
    assert output(data, Stream.STDERR) == b"err\n"
    await task.delete()
    assert not task.spec.state_dir.exists()
    assert not any(
        folder.exists() for folder in bench.layout.list_directories(task.spec.cgroup_path)
    )
    logged = {row["stream"]: row["log"] for row in bench.log(task.spec)}
    assert (logged, len(bench.log(task.spec))) == ({"stdout": "out\n", "stderr": "err\n"}, 2)


@pytest.mark.parametrize("command", ["sleep 600", "true", "missing"])
async def test_a_task_whose_launch_was_cancelled_leaves_nothing(bench, command):
    task = await bench.create(*command.split())
    launching = asyncio.create_task(task.launch())
    await asyncio.sleep(0)  # the request is sent
    launching.cancel()
    await asyncio.wait([launching])
    with suppress(MonitorGone):
        await task.control.fetch_state()  # the monitor has gone on all the same
    await task.terminate()
    assert not any(
        folder.exists() for folder in bench.layout.list_directories(task.spec.cgroup_path)
    )


async def test_removing_files_does_not_block_the_event_loop(bench, monkeypatch):
    remove = shutil.rmtree
    threads = []

    def removing(path, **options):
        threads.append(threading.current_thread())
        remove(path, **options)

    task = await bench.launch("true", log=False)
    await task.wait()
    monkeypatch.setattr(shutil, "rmtree", removing)
    await task.delete()
    assert not task.spec.state_dir.exists()
    assert threads
    assert threading.main_thread() not in threads


async def test_instant_exits_never_lose_their_status(bench):
    for code in range(12):
        task = await bench.launch("sh", "-c", f"exit {code}", log=False)
        assert (await finish(task)).code == code


async def test_a_signal_gives_exit_code_128_plus_its_number(bench):
    task = await bench.launch("sleep", "60")
    with pytest.raises(Conflict):
        await task.delete()
    await kill(task)


async def test_stdin_arrives_complete_after_half_close(bench):
    data = os.urandom(1 << 20) * 3
    task, stream = await bench.attend(
        "sh", "-c", "wc -c; echo done", open_stdin=True, stdin_once=True
    )
    await stream.write(data)
    stream.close_stdin()
    assert output(await rest_of(stream)).split() == [str(len(data)).encode(), b"done"]
    assert (await finish(task)).code == 0


async def test_stdin_stays_open_when_a_client_leaves_without_stdin_once(bench):
    task = await bench.launch("cat", open_stdin=True)
    for text in (b"one\n", b"two\n"):
        stream = await task.attach(stdin=True, stdout=True, stderr=False)
        await stream.write(text)
        stream.close_stdin()
        assert output(await stream.read()) == text
        await stream.aclose()
    await kill(task)


async def test_without_open_stdin_the_process_has_no_stdin(bench):
    task, stream = await bench.attend("cat")
    assert (await finish(task)).code == 0
    assert await rest_of(stream) == b""


async def test_a_slow_reader_gets_everything_after_the_exit(bench):
    task, stream = await bench.attend("head", "-c", "5000000", "/dev/zero", log=False)
    received = b""
    for _ in range(8):
        await asyncio.sleep(0.05)
        received += await stream.read(1000)
    received += await rest_of(stream)
    assert len(output(received)) == 5_000_000
    assert (await finish(task)).code == 0


async def test_output_of_an_exited_container_outlives_its_deletion(bench):
    task, stream = await bench.attend("head", "-c", "900000", "/dev/zero", log=False)
    await finish(task)
    assert len(output(await rest_of(stream))) == 900_000


async def test_a_reader_that_stalls_does_not_hold_up_the_log(bench):
    task, stream = await bench.attend("sh", "-c", f"yes {'x' * 200} | head -c 6000000")
    assert (await asyncio.wait_for(task.wait(), 60)).code == 0
    assert sum(len(row["log"]) for row in bench.log(task.spec)) == 6_000_000
    assert len(output(await rest_of(stream))) == 6_000_000
    await task.delete()


async def test_terminal_has_a_size_and_raw_output(bench):
    script = "stty size; read line; stty size; echo $line; tty"
    options = {"terminal": True, "open_stdin": True, "console_size": (33, 101)}
    task, stream = await bench.attend("sh", "-c", script, **options)
    first = b""
    while b"\n" not in first and (piece := await stream.read()):
        first += piece
    assert first == b"33 101\r\n"
    await task.resize(20, 70)
    await stream.write(b"hello\n")
    received = await rest_of(stream)
    assert received.startswith(b"hello\r\n20 70\r\nhello\r\n/dev/")
    assert (await finish(task)).code == 0


@pytest.mark.parametrize(
    ("command", "code", "text"),
    [
        ("nosuch", 127, 'exec: "nosuch": executable file not found in $PATH: unknown'),
        ("/nosuch", 127, 'exec: "/nosuch": stat /nosuch: no such file or directory: unknown'),
        ("/etc/text", 126, 'exec: "/etc/text": permission denied: unknown'),
        ("/etc", 126, 'exec: "/etc": permission denied: unknown'),
    ],
)
async def test_a_command_that_cannot_run_is_reported_as_docker_does(bench, command, code, text):
    task = await bench.create(command)
    stream = await attach(task)
    with pytest.raises(LaunchFailed) as failure:
        await task.launch()
    assert failure.value.exit_code == code
    assert failure.value.message.endswith(text)
    assert await rest_of(stream) == b""
    assert bench.log(task.spec) == []
    await task.delete()


async def test_exec_has_its_own_streams_and_exit_code(bench):
    task = await bench.launch("sleep", "60")
    running = await task.exec(exec_of("one", "sh", "-c", "cat; echo bad >&2; exit 7", stdin=True))
    await running.stream.write(b"input")
    running.stream.close_stdin()
    received = await rest_of(running.stream)
    assert output(received) == b"input"
    assert output(received, Stream.STDERR) == b"bad\n"
    assert await running.wait() == 7
    await kill(task)


async def test_a_monitor_that_cannot_write_keeps_running(bench):
    """Folders stand in the way of what it writes, as a full disk would."""
    task = await bench.create("sh", "-c", "while [ ! -e /end ]; do sleep 0.05; done; exit 5")
    for name in ("running.json", "exec1.json"):
        (task.spec.state_dir / name).mkdir()
    await task.launch()
    with pytest.raises(LaunchFailed, match="exec: is a directory"):
        await task.exec(exec_of("one", "touch", "/end"))
    running = await task.exec(exec_of("two", "true"))
    assert await running.wait() == 0
    await running.stream.aclose()
    await asyncio.to_thread(Path(f"/proc/{task.pid}/root/end").touch)
    assert (await finish(task)).code == 5


async def test_instant_execs_never_lose_their_status(bench):
    task = await bench.launch("sleep", "60")

    async def run_exec(number):
        running = await task.exec(exec_of(f"e{number}", "sh", "-c", f"exit {number}"))
        await running.stream.aclose()
        return await running.wait()

    assert await asyncio.gather(*map(run_exec, range(20))) == list(range(20))
    await kill(task)


async def test_execs_exit_with_their_container(bench):
    task = await bench.launch("sleep", "60")
    running = await task.exec(exec_of("x", "sleep", "60"))
    await running.stream.aclose()
    await kill(task)
    assert await asyncio.wait_for(running.wait(), 60) == 137


def is_frozen(layout, group):
    folder = layout.find_directory(group, "freezer")
    if layout.version is CgroupVersion.V2:
        return "frozen 1" in (folder / "cgroup.events").read_text()
    return (folder / "freezer.state").read_text().strip() == "FROZEN"


async def test_pause_stops_everything_until_resume(bench):
    task = await bench.launch("sh", "-c", "while :; do echo x; sleep 0.02; done")
    await task.pause()
    await eventually(lambda: is_frozen(bench.layout, task.spec.cgroup_path))  # v1 takes its time
    before = len(bench.log(task.spec))
    await asyncio.sleep(0.2)
    assert len(bench.log(task.spec)) <= before + 1
    await task.resume()
    await eventually(lambda: len(bench.log(task.spec)) > before + 1)
    await kill(task)


async def test_out_of_memory_is_reported(bench):
    host = HostSettings(Memory=8 << 20, MemorySwap=8 << 20)
    task = await bench.launch("tail", "/dev/zero", host=host)
    status = await finish(task)
    assert (status.code, status.oom_killed) == (137, True)


async def test_out_of_memory_is_reported_even_if_nothing_is_killed(bench):
    """Version 2 of cgroups can't switch the killer off: there the container's end is the sign."""
    host = HostSettings(Memory=8 << 20, MemorySwap=8 << 20, OomKillDisable=True)
    script = "x=0123456789; while :; do x=$x$x; done"  # not in a system call, which would fail
    task = await bench.create("sh", "-c", script, host=host)
    told = asyncio.Event()
    task.on_oom = told.set
    await task.launch()
    await asyncio.wait_for(told.wait(), 60)
    with suppress(Conflict):
        await task.kill(signal.SIGKILL)
    assert (await finish(task)).oom_reported


async def test_a_monitor_runs_crun_out_of_sealed_memory(bench, tmp_path):
    """Whatever becomes of the file: a monitor stays with the program that it began with."""
    crun = Path(shutil.copy(shutil.which("crun"), tmp_path / "crun"))
    task = await bench.create("sleep", "60", runtime_path=str(crun))
    shutil.move(crun, tmp_path / "elsewhere")
    await task.launch()
    entered = await task.exec(exec_of("e", "sh", "-c", "exit 4"))
    assert await entered.wait() == 4
    await rest_of(entered.stream)
    await kill(task)

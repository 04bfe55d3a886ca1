import asyncio
import gc
import os
from functools import partial
from unittest.mock import AsyncMock, patch

import pytest
from msgspec.structs import replace

from sampan.engine.containers.io import execs as execs_module
from sampan.engine.containers.io.exec_process import lookup_user, make_environment, with_home
from sampan.engine.containers.io.execs import Execs, ProbeTimedOut
from sampan.engine.containers.record import RunState
from sampan.errors import Conflict, Internal, NotFound
from sampan.runtime.monitor_control import MonitorGone
from sampan.runtime.task_spec import LaunchFailed
from sampan.wire.execs import ExecCreate, ExecStart
from sampan.wire.stdcopy import Stream, encode_frame
from simulation import virtual
from unit.engine.containers.samples import container

BASE = ["PATH=/bin", "HOME=/root", "A=1"]


@pytest.mark.parametrize(
    ("present", "configured", "asked", "expected"),
    [
        (BASE, [], {"Env": ["A=2", "B=3"]}, [*BASE[:2], "A=2", "B=3"]),
        (BASE, [], {"Env": ["A"]}, BASE[:2]),
        ([], [], {"Tty": True}, ["TERM=xterm"]),
        (["TERM=vt100"], [], {"Tty": True}, ["TERM=vt100"]),
        ([*BASE, "TERM=xterm"], [], {}, BASE),  # of the container's terminal
        (["TERM=xterm"], ["TERM=xterm"], {}, ["TERM=xterm"]),
        ([], [], {"Env": ["TERM=dumb"]}, ["TERM=dumb"]),
    ],
)
def test_exec_environment_variables_win_and_a_terminal_sets_term(
    present, configured, asked, expected
):
    assert make_environment(present, configured, ExecCreate(**asked)) == expected


def test_another_user_gets_its_own_home_unless_one_was_chosen():
    assert with_home(BASE, "/home/u", ["A=1"]) == ["PATH=/bin", "A=1", "HOME=/home/u"]
    assert with_home(BASE, "/home/u", ["HOME=/root"]) == BASE


def test_users_are_not_read_through_a_pid_reused_by_a_host_process():
    with pytest.raises(Conflict, match="is not running"):
        lookup_user(container(state=RunState(pid=os.getpid())), "root")


class SlowTask:
    """A container's task whose exec starts when told."""

    def __init__(self):
        self.go = asyncio.Event()
        self.sizes: list[tuple[int, int]] = []
        self.pid = 7
        self.stream = None

    def expect_exec(self):
        pass

    async def exec(self, _spec):
        await self.go.wait()
        return self

    async def wait(self):
        await asyncio.sleep(60)

    async def kill(self, number):
        self.killed.append(number)

    async def resize(self, rows, columns):
        self.sizes.append((rows, columns))


@pytest.fixture
def target():
    return container(state=RunState(pid=7, started_ns=1))


@pytest.fixture
def task():
    return SlowTask()


@pytest.fixture
def execs(target, task, registry, paths, shared):
    paths.bundle(target.id).mkdir(parents=True)
    (paths.bundle(target.id) / "config.json").write_text('{"process": {}}')
    asyncio.run(registry.add(target))
    shared["live"].tasks[target.id] = task
    return Execs(**shared, host_limits=None)


async def set_state(execs, target, state):
    await execs.registry.update(target.id, lambda old: replace(old, state=state))


async def test_a_resize_waits_for_the_start_under_way(execs, target, task):
    made = await execs.create(target.id, ExecCreate(Cmd=["sh"], Tty=True))
    starting = asyncio.ensure_future(execs.start(made, ExecStart(Tty=True)))
    resizing = asyncio.ensure_future(execs.resize(made, rows=25, columns=80))
    await asyncio.sleep(0.05)
    assert not resizing.done()
    task.go.set()
    await starting
    await resizing
    assert task.sizes == [(25, 80)]


async def test_an_exec_waits_for_the_start_of_its_container(execs, target, task):
    await set_state(execs, target, RunState())
    with execs.live.starts.track(target.id):
        making = asyncio.ensure_future(execs.create(target.id, ExecCreate(Cmd=["sh"])))
        await asyncio.sleep(0.01)
        await set_state(execs, target, RunState(pid=7))
    assert await making


async def test_a_resize_of_an_exec_that_never_starts_eventually_fails(execs, target, monkeypatch):
    monkeypatch.setattr(execs_module, "RESIZE_TIMEOUT_S", 0.01)
    made = await execs.create(target.id, ExecCreate(Cmd=["sh"], Tty=True))
    with pytest.raises(Internal, match="timeout waiting for exec session ready"):
        await execs.resize(made, rows=25, columns=80)


class Said:
    """A stream with a large frame in two parts, and then nothing for a long time."""

    def __init__(self):
        data = encode_frame(Stream.STDOUT, b"a") + encode_frame(Stream.STDERR, b"x" * 20_000)
        self.parts = [data[:9000], data[9000:]]

    async def read(self):
        if not self.parts:
            await asyncio.sleep(60)
        return self.parts.pop(0)

    async def aclose(self):
        pass


async def test_a_timed_out_probe_keeps_the_beginning_of_its_output(execs, target, task):
    task.stream = Said()
    task.killed = []
    task.go.set()
    with pytest.raises(ProbeTimedOut) as failure:
        await execs.run_probe(target, ("curl",), timeout_s=0.05, max_output_bytes=4096)
    assert failure.value.output == b"a" + b"x" * 4095
    assert task.killed == [9]


async def test_a_probe_that_times_out_before_it_starts_is_killed_when_it_starts(
    execs, target, task, monkeypatch
):
    monkeypatch.setattr(execs_module, "PROBE_START_TIMEOUT_S", 0.05)
    ended = asyncio.get_running_loop().create_future()

    async def kill(number):
        ended.set_result(number)

    task.stream = Said()
    task.kill = kill
    with pytest.raises(ProbeTimedOut):
        await execs.run_probe(target, ("curl",), timeout_s=0.05, max_output_bytes=4096)
    task.go.set()
    assert await asyncio.wait_for(ended, 10) == 9


async def test_a_probe_that_fails_as_its_run_ends_leaves_no_unread_error(execs, target, caplog):
    async def start(*_):
        probe.cancel()
        raise Conflict("not running")

    with patch.object(Execs, "start", start):
        probe = asyncio.create_task(
            execs.run_probe(target, ("curl",), timeout_s=1, max_output_bytes=1)
        )
        await asyncio.wait([probe])
    probe = None
    gc.collect()
    assert "never retrieved" not in caplog.text


async def test_an_exec_runs_once(execs, target, task):
    task.stream = Said()
    task.go.set()
    made = await execs.create(target.id, ExecCreate(Cmd=["sh"], DetachKeys="ctrl-a"))
    await execs.start(made, ExecStart())
    with pytest.raises(Conflict, match=f"exec command {made} is already running"):
        await execs.start(made, ExecStart())
    assert (await execs.inspect(made)).DetachKeys == "AQ=="
    other = await execs.create(target.id, ExecCreate(Cmd=["sh"], WorkingDir="tmp"))
    with pytest.raises(LaunchFailed, match="Cwd must be an absolute path"):
        await execs.start(other, ExecStart())
    with pytest.raises(Conflict, match=f"exec command {other} has already run"):
        await execs.start(other, ExecStart())
    with pytest.raises(NotFound, match="no such exec"):
        await execs.resize(other, rows=1, columns=1)
    execs.live.tasks.clear()
    with pytest.raises(Conflict, match="is not running"):
        await execs.resize(made, rows=1, columns=1)


async def test_an_exec_in_a_container_that_is_exiting_reports_the_exit(execs, target, task):
    async def exec_too_late(_spec):
        raise MonitorGone("no monitor")

    task.exec = exec_too_late
    made = await execs.create(target.id, ExecCreate(Cmd=["sh"]))
    with pytest.raises(Conflict, match=f"container {target.id} is not running"):
        await execs.start(made, ExecStart())


@pytest.mark.parametrize("later", [RunState(started_ns=1), RunState(pid=8, started_ns=2)])
async def test_an_exec_belongs_to_the_run_for_which_it_was_created(execs, target, later):
    made = await execs.create(target.id, ExecCreate(Cmd=["x"]))
    await set_state(execs, target, later)
    with pytest.raises(NotFound, match="No such exec instance"):
        await execs.start(made, ExecStart())


async def test_the_probe_timeout_starts_when_its_process_runs(execs, target, task):
    task.stream = Said()
    task.killed = []
    asyncio.get_running_loop().call_later(0.1, task.go.set)
    with pytest.raises(ProbeTimedOut) as failure:
        await execs.run_probe(target, ("curl",), timeout_s=0.05, max_output_bytes=1)
    assert failure.value.output == b"a"


def test_execs_are_kept_by_time_however_many_others_run(execs, target, task, monkeypatch):
    async def start(lasts_s):
        task.wait = partial(asyncio.sleep, lasts_s, 3)
        made = await execs.create(target.id, ExecCreate(Cmd=["x"]))
        await execs.start(made, ExecStart(Detach=True))
        await asyncio.sleep(0)
        return made

    async def live():
        unstarted = await execs.create(target.id, ExecCreate(Cmd=["x"]))
        long = await start(7200)
        await asyncio.sleep(3000)
        assert (await execs.inspect(unstarted)).ExitCode is None
        await asyncio.sleep(4201)
        for _ in range(300):
            await start(0)
        await asyncio.sleep(300)
        assert (await execs.inspect(long)).ExitCode == 3
        await asyncio.sleep(301)
        assert not execs._execs

    task.stream = Said()
    monkeypatch.setattr(Execs, "_make_spec", AsyncMock())
    task.go.set()
    virtual.run(live())

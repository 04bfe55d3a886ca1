"""Containers of clients that drive a build: programs in results, and in what a failed step left."""

import asyncio
import os
import pty
import re
import signal
import subprocess
from contextlib import suppress

import pytest

from integration.build.driver import ALL, IMAGE, driving, shell
from integration.build.remains import check_gone, processes, wait_for_processes
from sampan.errors import SampanError
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit import gateway
from sampan.wire.buildkit import processes as wire
from sampan.wire.buildkit.llb import ExecMeta, ExecMount
from sampan.wire.buildkit.protobuf import decode
from support.programs import program

SLEEP = "sleep 98765"


async def test_processes_run_in_a_build_result(engine):
    async with driving(engine) as build:
        result = await build.solve((IMAGE, []), (shell("echo made > /f"), [0]))
        await build.container(result, hostname="here")
        await build.begin("cat")  # the container's own
        out, err, ended = await build.run(
            "sh", "-c", "cat /f; hostname; echo no >&2; exit 7", name="second"
        )
        assert (out, err) == (b"made\nhere\n", b"no\n")
        assert (ended.Code, ended.Error.message) == (7, "exit code: 7")
        script = "trap 'echo hup; exit' HUP; echo ready; while :; do sleep 0.1; done"
        await build.begin("sh", "-c", script, name="t")
        assert (await build.hear()).File.Data == b"ready\n"
        await build.say("t", Signal=wire.SignalMessage("HUP"))
        assert (await build.end())[0] == b"hup\n"
        _, _, ended = await build.run("/nosuch", name="none")
        assert ended.Code == 255
        assert "nosuch" in ended.Error.message
        await build.say("p", File=wire.FdMessage(0, Data=b"typed"))
        await build.say("p", File=wire.FdMessage(0, EOF=True))
        assert await build.end() == (b"typed", b"", decode(type(ended), b""))
        _, _, ended = await build.run("true", name="late")
        assert "main process has exited" in ended.Error.message


async def test_a_terminal(engine):
    async with driving(engine) as build:
        await build.container(Network=2)
        sized = "until stty size 2>&1 | grep -q '33 77'; do sleep 0.02; done"
        script = f"read x; {sized}; stty size; tty; ls /sys/class/net"
        await build.begin("sh", "-c", script, Tty=True)
        await build.say("p", Resize=wire.ResizeMessage(33, 77))
        await build.say("p", File=wire.FdMessage(0, Data=b"\n"))
        out, _, _ = await build.end()
        assert out.split() == [b"33", b"77", b"/dev/pts/0", b"lo"]


async def test_the_files_of_a_failed_step_can_be_inspected(engine):
    async with driving(engine) as build:
        detail = await build.fail("echo half > /f; exit 3")
        assert detail["op"]["exec"]["meta"]["args"][0] == "sh"
        for name in ("one", "two"):  # each begins with what the step left
            await build.container(detail["mountIDs"][0], name=name)
            out, _, _ = await build.run(
                "sh", "-c", "cat /f; echo more >> /f", name=name, container=name
            )
            assert out == b"half\n"
        assert await build.read("two", "/f") == b"half\nmore\n"
        await build.container(detail["inputIDs"][0])
        _, err, _ = await build.run("cat", "/f")
        assert b"No such file" in err


async def test_processes_are_connected_by_a_client_side_pipe(engine):
    """It hears of the second one's start before the first one's output, which it reads later."""
    async with driving(engine) as build:
        await build.container()
        await build.begin("cat")
        for name in ("one", "two"):
            init = wire.InitMessage("c", ExecMeta(args=["echo", name], cwd="/"), ALL)
            await build.say(name, Init=init)
        heard = [await build.hear() for _ in range(2)]
        assert [message.ProcessID for message in heard if message.Started is not None] == [
            "one",
            "two",
        ]


async def test_the_mounts_of_a_failed_step_can_be_inspected(engine):
    async with driving(engine) as build:
        mount = ExecMount(dest="/m", input=-1, output=-1)
        detail = await build.fail("echo half > /m/f; false", mount)
        await build.container(detail["mountIDs"][1])
        await build.begin("/nothing/there")
        assert await build.read("c", "/f") == b"half\n"


async def test_symlinks_do_not_escape_the_container(engine, tmp_path):
    (tmp_path / "secret").write_text("the machine's")
    async with driving(engine) as build:
        await build.container()
        link = f"ln -s {tmp_path} /out; ln -s /../../../..{tmp_path}/secret /up; mkfifo /pipe"
        await build.run("sh", "-c", link)
        for path in ("/out/secret", "/up", "/pipe"):
            with pytest.raises(CallFailed):
                await build.read("c", path)
        request = gateway.ReadDirRequest("c", "/", "out")
        listed = await build.ask("ReadDirContainer", request, gateway.ReadDirResponse)
        assert [entry.linkname for entry in listed.entries] == [str(tmp_path)]


async def test_invalid_requests_are_refused(engine):
    async with driving(engine) as build:
        result = await build.solve((IMAGE, []))
        with pytest.raises(CallFailed, match=r"network\.host is not allowed"):
            await build.container(result, Network=1)
        with pytest.raises(CallFailed, match="no such result nosuch"):
            await build.container("nosuch")
        await build.container(result)
        with pytest.raises(CallFailed, match="already exists"):
            await build.container(result)
        _, _, ended = await build.run("true", Security=1)
        assert ended.Error.message == "security.insecure is not allowed"
        await build.ask("ReleaseContainer", wire.ReleaseContainerRequest("c"))
        with pytest.raises(CallFailed, match="previously released"):
            await build.ask("ReleaseContainer", wire.ReleaseContainerRequest("c"))


async def test_processes_stop_when_their_client_disconnects(engine):
    async with driving(engine) as build:
        await build.container()
        await build.begin("sleep", "98765")
        wait_for_processes(SLEEP)
    check_gone(engine, SLEEP)


def test_a_killed_daemon_stops_client_containers_at_its_next_start(own_engine):
    async def main():
        async with driving(own_engine) as build:
            detail = await build.fail("echo half > /f; false")
            await build.container(detail["mountIDs"][0])
            await build.begin("sleep", "98765")
            wait_for_processes(SLEEP)
            own_engine.stop(signal.SIGKILL)

    with suppress(SampanError):  # the connection has ended
        asyncio.run(main())
    own_engine.start()
    own_engine.docker("images")  # answered once nothing of builds is left
    assert not processes(SLEEP)
    assert not list((own_engine.home / "exec" / "build" / "tasks").iterdir())


def test_buildx_debugs_a_failed_step(engine, put, tmp_path):
    context = put(
        "FROM busybox AS one\nRUN echo one > /one\n"
        "FROM busybox\n"
        "RUN --mount=from=one,target=/m --mount=target=/ctx echo half > /f; false\n"
    )
    near, far = pty.openpty()
    env = {"PATH": "/usr/bin:/bin", "HOME": str(tmp_path), "DOCKER_HOST": engine.host}
    env |= {"BUILDX_EXPERIMENTAL": "1", "TERM": "dumb"}
    words = [program("docker-buildx"), "debug", "--invoke", "/bin/sh", "build", context]
    client = subprocess.Popen(
        words, env=env, stdin=far, stdout=far, stderr=far, start_new_session=True
    )
    os.close(far)

    def see(pattern):
        shown = b""
        while not re.search(pattern, shown):
            shown += os.read(near, 65536)

    try:
        see(rb"/ # ")
        os.write(near, b"echo $(cat /f /m/one; ls /ctx)\n")
        see(rb"half one Dockerfile")
        os.write(near, b"exit\n")
        see(rb"\(buildx\) ")
        os.write(near, b"exit\n")
        see(rb"exit code: 1")
        assert client.wait(20) == 1
    finally:
        client.kill()
        client.wait()
        os.close(near)

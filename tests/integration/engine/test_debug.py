"""`sampan debug` on an image that has one program and no shell."""

import os
import pty
import socket
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

from integration.harness import BUSYBOX, SAMPAN, eventually, running_engine
from sampan.engine.containers.debug.toolbox import load_toolbox
from sampan.errors import Unsupported

DOCKERFILE = f"""FROM scratch
COPY --from={BUSYBOX} /bin/busybox /app/sleep
WORKDIR /app
USER 65532
ENV TOKEN=secret
STOPSIGNAL SIGKILL
ENTRYPOINT ["/app/sleep", "600"]
"""


@pytest.fixture(scope="module")
def distroless(file_engine):
    file_engine.sampan("build", "-t", "distroless", "-", stdin=DOCKERFILE)
    return file_engine


@pytest.fixture
def engine(distroless):
    yield distroless
    distroless.remove_containers()


def list_names(engine):
    return [container["Names"][0] for container in engine.call("GET", "/containers/json?all=1")]


def debug(engine, script, *flags):
    return engine.sampan("debug", *flags, "app", stdin=script, check=False)


@contextmanager
def keep_debugging(host):
    words = SAMPAN, "-H", host, "debug", "app", "sh", "-c", "sleep 777 & echo ready; wait"
    with subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as client:
        try:
            assert client.stdout.readline() == b"ready\n"
            yield
        finally:
            client.kill()


def test_a_running_container_is_seen_with_its_own_privileges_and_is_not_changed(engine):
    engine.sampan("run", "-d", "--name=app", "--read-only", "--cap-drop=ALL", "distroless")
    address = engine.inspect("app")["NetworkSettings"]["Networks"]["bridge"]["IPAddress"]
    done = debug(engine, "echo $TOKEN $PWD $(id -u) $(ls); ps; ip a; cat /proc/self/status; exit 7")
    assert done.returncode == 7, done.stderr
    for expected in ("secret /app 65532 sleep", "/app/sleep 600", address, f"CapBnd:\t{0:016}"):
        assert expected in done.stdout
    assert debug(engine, "id -u", "--user=0").stdout == "0\n"
    assert engine.sampan("debug", "app", "missing", stdin="", check=False).returncode == 127
    assert engine.sampan("diff", "app").stdout == ""
    assert list_names(engine) == ["/app"]


def test_a_container_in_another_pid_namespace_shows_its_own_files(engine):
    engine.start_idle("owner")
    engine.sampan("run", "-d", "--name=app", "--pid=container:owner", "distroless")
    assert debug(engine, "ls /app").stdout == "sleep\n"


def test_a_stopped_container_is_copied_with_read_only_volumes(engine):
    script = "echo layer >/file; echo volume >/data/file; rm /bin/sh"
    engine.sampan("run", "--name=app", "-v", "/data", BUSYBOX, "sh", "-c", script)
    trash = engine.sampan("trash", "ls", "-q").stdout
    for _ in range(2):
        done = debug(engine, "cat /file /data/file; ls /bin/sh; rm /file /data/file")
        assert done.stdout == "layer\nvolume\n"
        assert "temporary copy" in done.stderr
        assert "Read-only file system" in done.stderr
    assert list_names(engine) == ["/app"]
    assert engine.sampan("trash", "ls", "-q").stdout == trash


def test_a_copy_has_no_sockets_and_creates_no_host_directories(engine, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind("socket")
    mounts = [f"--volume={tmp_path}/{name}:/app/{name}" for name in ("socket", "missing")]
    engine.sampan("create", "--name=app", *mounts, "distroless")
    done = debug(engine, "echo $TOKEN $(id -u) $(ls)")
    assert done.stdout == "secret 65532 sleep\n"
    assert done.stderr.count("is not mounted") == 2
    assert not (tmp_path / "missing").exists()


@pytest.mark.parametrize("is_running", [True, False])
def test_a_killed_client_leaves_nothing_behind(engine, is_running):
    engine.sampan(*(("run", "-d") if is_running else ("create",)), "--name=app", "distroless")
    with keep_debugging(engine.host):
        assert len(list_names(engine)) == 2
    eventually(lambda: list_names(engine) == ["/app"])
    if is_running:
        eventually(lambda: "sleep 777" not in engine.sampan("top", "app").stdout)


def test_the_next_daemon_removes_the_copy(engine):
    engine.sampan("create", "--name=app", "distroless")
    with keep_debugging(engine.host):
        engine.restart()
        eventually(lambda: list_names(engine) == ["/app"])


def test_the_target_can_be_removed_while_it_is_debugged(engine):
    engine.sampan("run", "-d", "--name=app", "distroless")
    with keep_debugging(engine.host):
        engine.sampan("rm", "-f", "app")
        eventually(lambda: not list_names(engine))


def test_a_paused_container_is_refused(engine):
    engine.sampan("run", "-d", "--name=app", "distroless")
    engine.sampan("pause", "app")
    assert "is paused" in debug(engine, "true").stderr
    assert list_names(engine) == ["/app"]


def test_a_terminal_gets_an_interactive_shell(engine):
    engine.sampan("run", "-d", "--name=app", "distroless")
    keyboard, terminal = pty.openpty()
    words = SAMPAN, "-H", engine.host, "debug", "app"
    with subprocess.Popen(words, stdin=terminal, stdout=terminal) as client:
        os.close(terminal)
        screen = b""
        while b"/app $" not in screen:
            screen += os.read(keyboard, 1000)
        os.write(keyboard, b"test -t 0 && exit 5\n")
        assert client.wait() == 5
    os.close(keyboard)


def test_a_tcp_client_that_disconnects_leaves_nothing_behind():
    with socket.create_server(("127.0.0.1", 0)) as probe:
        host = f"tcp://127.0.0.1:{probe.getsockname()[1]}"
    with running_engine("-H", host) as engine:
        engine.sampan("create", "--name=app", BUSYBOX, "true")
        with keep_debugging(host):
            assert len(list_names(engine)) == 2
        eventually(lambda: list_names(engine) == ["/app"])


def test_a_dynamically_linked_busybox_is_refused(tmp_path, monkeypatch):
    (tmp_path / "busybox").symlink_to("/bin/bash")
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(Unsupported, match="is not statically linked"):
        load_toolbox()


def list_children_of_pid_1(engine):
    """Return all processes that PID 1 has ever adopted: `sleep` does not reap them."""
    pid = engine.read_state("app")["Pid"]
    return Path(f"/proc/{pid}/task/{pid}/children").read_text().split()


def test_no_exit_or_disconnect_leaves_a_child_to_pid_1(engine):
    engine.sampan("run", "-d", "--name=app", "distroless")
    with keep_debugging(engine.host):
        pass
    eventually(lambda: list_names(engine) == ["/app"])
    assert list_children_of_pid_1(engine) == []
    script = "(false &); sleep 777 & (setsid sh -c 'sleep 777 & wait' &); exit 3"
    assert debug(engine, script).returncode == 3
    assert list_children_of_pid_1(engine) == []
    assert "sleep 777" not in engine.sampan("top", "app").stdout


def test_a_closed_terminal_leaves_no_child_to_pid_1(engine):
    engine.sampan("run", "-d", "--name=app", "distroless")
    keyboard, terminal = pty.openpty()
    words = SAMPAN, "-H", engine.host, "debug", "app"
    with subprocess.Popen(words, stdin=terminal, stdout=terminal) as client:
        os.close(terminal)
        for expected, keys in [
            (b"/app $", b"sh -c 'echo $((6*7))!; sleep 777' | cat\n"),
            (b"42!", b"\x1a"),  # Ctrl-Z
            (b"Stopped", b"sh -c 'echo $((6*8))!; sleep 777'\n"),
            (b"48!", b""),
        ]:
            screen = b""
            while expected not in screen:
                screen += os.read(keyboard, 1000)
            os.write(keyboard, keys)
        client.kill()
    os.close(keyboard)
    eventually(lambda: list_names(engine) == ["/app"])
    assert list_children_of_pid_1(engine) == []


def test_a_container_in_a_crash_loop_is_copied(engine):
    engine.sampan("run", "-d", "--name=app", "--restart=always", BUSYBOX, "sleep", "1")
    state = engine.wait_for("app", lambda state: state["RestartCount"] and state["Pid"])
    words = SAMPAN, "-H", engine.host, "debug", "app"
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as client:
        engine.wait_for("app", lambda later: later["RestartCount"] > state["RestartCount"])
        assert client.communicate(b"echo alive")[0] == b"alive\n"


def test_a_compose_service_means_its_running_replica(engine):
    labels = [f"--label=com.docker.compose.{label}" for label in ("project=shop", "service=web")]
    engine.sampan("create", "--name=web-1", *labels, "distroless")
    engine.sampan("run", "-d", "--name=web-2", "--hostname=second", *labels, "distroless")
    assert engine.sampan("debug", "shop/web", "hostname").stdout == "second\n"
    assert "No such container: shop/db" in engine.sampan("debug", "shop/db", check=False).stderr

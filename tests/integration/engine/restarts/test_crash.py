"""What `kill -9` of the daemon, a monitor or the zygote may cost: nothing that was promised."""

import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from subprocess import PIPE
from timeit import timeit

import pytest

from faults.outcome import find_monitor
from integration.engine.scenes import SERVE, list_states, start_page, start_script
from integration.harness import busybox_rootfs, eventually, read_page
from integration.killing import check_whole
from integration.scripted_registry import ScriptedRegistry, layer_tar
from support.filling import archive_images

MOMENTS = (0.2, 0.4, 0.6, 0.8)  # fractions of the time that an operation takes


def interrupt(engine, delay_s, *argv, client="docker", stdin=None, has_begun=lambda: True):
    """Kill and restart the daemon while a client waits for its answer; check that all is whole."""
    with ThreadPoolExecutor() as pool:
        pool.submit(getattr(engine, client), *argv, check=False, stdin=stdin)
        time.sleep(delay_s)
        eventually(has_begun)
        engine.restart()
    check_whole(engine)


def _timed(client, *argv, stdin=None):
    return timeit(lambda: client(*argv, stdin=stdin), number=1)


def test_running_containers_logs_and_ports_outlive_the_daemon(engine):
    count = "i=0; while :; do i=$((i+1)); echo $i; sleep 0.02; done"
    address = start_page(engine.docker, "cc", script=f"({SERVE}) & {count}")
    pid = engine.read_state("cc")["Pid"]
    engine.stop(signal.SIGKILL)
    assert read_page(address) == "page\n"
    time.sleep(0.5)
    engine.start()
    state = engine.read_state("cc")
    assert (state["Status"], state["Pid"]) == ("running", pid)
    assert engine.docker("port", "cc", "80").stdout.strip() == address
    engine.run_script("true")
    assert engine.docker("exec", "cc", "echo", "alive").stdout == "alive\n"
    engine.docker("stop", "-t", "0", "cc")
    assert engine.read_state("cc")["ExitCode"] == 137
    numbers = [int(line) for line in engine.docker("logs", "cc").stdout.split()]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) > 20


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_cached_dns_names_resolve_while_the_daemon_is_down(engine, number):
    engine.docker("network", "create", network := f"names{number}")
    for name in ("asker", "known", "unasked"):
        engine.start_idle(name, "--network", network)
    inside = ["nsenter", "-m", "-n", "-t", str(engine.read_state("asker")["Pid"]), "/bin/nslookup"]
    address = engine.inspect("known")["NetworkSettings"]["Networks"][network]["IPAddress"]

    def look_up(name):
        words = [*inside, "-type=a", f"{name}."]
        return subprocess.run(words, stdout=PIPE, text=True, check=False).stdout

    for _ in range(2):  # the second daemon has a socket of its own
        assert address in look_up("known")
        engine.call("GET", "/version")  # so the daemon has gone on after its answer
        engine.stop(number)
        assert address in look_up("known")
        assert "SERVFAIL" in look_up("unasked")
        engine.start()
    assert "Name:" in look_up("unasked")


def test_a_container_exits_with_137_when_its_monitor_is_killed(engine):
    engine.start_idle("cc")
    monitor = find_monitor(engine, "cc")
    command = Path(f"/proc/{monitor}/cmdline").read_text()
    assert "sampan" in command, f"the parent of the container is {command!r}"
    os.kill(monitor, signal.SIGKILL)
    assert engine.wait_for("cc", "exited")["ExitCode"] == 137
    engine.docker("start", "cc")
    assert engine.read_state("cc")["Status"] == "running"


def test_a_killed_zygote_is_replaced(engine):
    search = ["pgrep", "-P", str(engine.process.pid), "-f", "zygote"]
    for child in subprocess.check_output(search).split():
        os.kill(int(child), signal.SIGKILL)
    eventually(lambda: engine.docker("run", "--rm", "busybox", "true", check=False).returncode == 0)


def test_build_killed_midway_leaves_no_image_and_builds_again(engine, tmp_path):
    text = "FROM busybox\nRUN echo one > /one\nARG PAUSE\nRUN sleep ${PAUSE:-0}; echo two > /two\n"
    (tmp_path / "Dockerfile").write_text(text)
    interrupt(engine, 1, "build", "-t", "half", "--build-arg", "PAUSE=60", tmp_path)
    assert "half" not in engine.docker("images").stdout
    engine.docker("build", "-t", "half", tmp_path)
    assert engine.docker("run", "--rm", "half", "cat", "/one", "/two").stdout == "one\ntwo\n"


def test_build_for_platforms_killed_midway_leaves_a_whole_image_or_none(engine, tmp_path):
    (tmp_path / "data").write_bytes(os.urandom(4 << 20))
    (tmp_path / "Dockerfile").write_text(
        "FROM scratch\nARG TARGETARCH\nENV ARCH=$TARGETARCH\nCOPY data /\nCOPY data /again\n"
    )
    platforms = ("linux/amd64", "linux/s390x")
    argv = ("build", "--no-cache", "--platform", ",".join(platforms), "-t", "both", tmp_path)
    images = engine.docker("images", "-aq").stdout
    took_s = _timed(engine.sampan, *argv)
    for part in MOMENTS[1::2]:
        engine.docker("rmi", "-f", "both", check=False)
        interrupt(engine, took_s * part, *argv, client="sampan")
        if "both" in engine.docker("images").stdout:
            for platform in platforms:
                engine.docker("save", "--platform", platform, "-o", tmp_path / "saved", "both")
    engine.sampan(*argv)
    engine.docker("rmi", "-f", "both")
    engine.docker("builder", "prune", "-af")
    check_whole(engine)
    assert engine.docker("images", "-aq").stdout == images


def test_stop_killed_midway_can_be_retried(engine):
    for delay_s in (0.02, 0.06, 0.1, 0.3):
        script = "trap 'sleep 0.1; exit 5' TERM; while :; do sleep 0.02; done"
        start_script(engine.docker, "cc", script)
        interrupt(engine, delay_s, "stop", "cc")
        engine.docker("stop", "-t", "5", "cc")
        assert engine.read_state("cc")["Status"] == "exited"
        assert engine.read_state("cc")["ExitCode"] in {5, 143}
        check_whole(engine)
        engine.docker("rm", "cc")


def test_removal_killed_midway_leaves_a_whole_container_or_none(engine):
    for part in MOMENTS:
        engine.start_idle("cc", "-v", "/v")
        interrupt(engine, 0.2 * part, "rm", "-f", "-v", "cc")
        engine.docker("rm", "-f", "-v", "cc", check=False)
        assert list_states(engine) == {}
        check_whole(engine)


def test_prune_killed_midway_leaves_each_image_and_network_whole_or_none(engine):
    def fill():
        engine.docker("load", stdin=archive_images(range(50)))
        for number in range(6):
            engine.call("POST", "/networks/create", {"Name": f"n{number}"})

    fill()
    took_s = _timed(engine.docker, "system", "prune", "-af")
    for part in MOMENTS:
        fill()
        interrupt(engine, took_s * part, "system", "prune", "-af")
        engine.docker("system", "prune", "-af")
        assert engine.docker("images", "-aq").stdout == ""
        assert engine.docker("network", "ls", "-qf", "type=custom").stdout == ""
    engine.import_busybox()


def test_exec_killed_midway_leaves_the_container_alone(engine):
    engine.start_idle("cc")
    for delay_s in (0.03, 0.08, 0.12, 0.4):
        interrupt(engine, delay_s, "exec", "cc", "sleep", "1")
        assert engine.read_state("cc")["Status"] == "running"
        assert engine.docker("exec", "cc", "echo", "well").stdout == "well\n"
    eventually(lambda: engine.docker("exec", "cc", "ps", "-o", "args").stdout.count("sleep") == 1)


def test_load_killed_midway_leaves_a_whole_image_or_none(engine, tmp_path):
    engine.docker("save", "-o", tmp_path / "saved", "busybox")
    saved = (tmp_path / "saved").read_bytes()
    engine.docker("rmi", "busybox")
    took_s = _timed(engine.docker, "load", stdin=saved)
    for part in MOMENTS:
        engine.docker("rmi", "busybox", check=False)
        interrupt(engine, took_s * part, "load", stdin=saved)
    engine.docker("load", stdin=saved)
    assert engine.docker("run", "--rm", "busybox", "echo", "well").stdout == "well\n"


def test_pull_killed_midway_leaves_a_whole_image_or_none(engine):
    with ScriptedRegistry() as registry:
        layer = layer_tar({"big": os.urandom(3 << 20), "end": b"end\n"})
        name = registry.add("app", busybox_rootfs(), layer)
        took_s = _timed(engine.docker, "pull", name)
        for part in MOMENTS:
            engine.docker("rmi", name, check=False)
            interrupt(engine, took_s * part, "pull", name)
        engine.docker("pull", name)
    assert engine.docker("run", "--rm", name, "cat", "end").stdout == "end\n"


def test_pull_killed_while_a_layer_stalls_leaves_nothing(engine):
    released = threading.Event()

    def stall(handler, blob):
        handler.begin(len(blob))
        handler.send_part("half", blob[: len(blob) // 2])
        released.wait(60)

    with ScriptedRegistry() as registry:
        name = registry.add("app", busybox_rootfs(), layer_tar({"big": os.urandom(1 << 20)}))
        registry.faults[registry.layers_of("app")[1]] = stall
        interrupt(engine, 1, "pull", name, has_begun=lambda: registry.sent["half"])
        released.set()
        assert name not in engine.docker("images", "--format", "{{.Repository}}").stdout
        registry.faults.clear()
        engine.docker("pull", name)
    assert engine.docker("run", "--rm", name, "ls", "/big").stdout == "/big\n"

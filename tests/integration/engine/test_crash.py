"""What `kill -9` of the daemon, a monitor or the zygote may cost: nothing that was promised."""

import os
import signal
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from integration.bench.filling import archive_images
from integration.harness import busybox_rootfs, eventually, read_page
from integration.killing import check_whole
from integration.scripted_registry import Handler, ScriptedRegistry, layer_tar
from turns import choose_by_turn

# parts of the time that an operation takes: an early one and a late one, or all in a full run
MOMENTS = (*choose_by_turn((0.2, 0.4), "crash"), *choose_by_turn((0.6, 0.8), "crash"))


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()
    file_engine.import_busybox()


def interrupt(engine, delay_s, *argv, client="docker", stdin=None):
    """Kill and restart the daemon while a client waits for its answer."""
    with ThreadPoolExecutor() as pool:
        pool.submit(getattr(engine, client), *argv, check=False, stdin=stdin)
        time.sleep(delay_s)
        engine.restart(signal.SIGKILL)


def _timed(engine, *argv, stdin=None):
    begun = time.monotonic()
    engine.docker(*argv, stdin=stdin)
    return time.monotonic() - begun


def test_running_containers_logs_and_ports_outlive_the_daemon(engine):
    script = (
        "echo page > index.html; httpd -p 80; i=0; "
        "while :; do i=$((i+1)); echo $i; sleep 0.02; done"
    )
    engine.docker(
        "run", "-d", "--name", "cc", "-p", "127.0.0.1:0:80", "busybox", "sh", "-c", script
    )
    address = engine.docker("port", "cc", "80").stdout.strip()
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


def test_a_killed_monitor_ends_its_container_with_137(engine):
    engine.start_idle("cc")
    pid = engine.read_state("cc")["Pid"]
    monitor = int(Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[1])
    command = Path(f"/proc/{monitor}/cmdline").read_text()
    assert "sampan" in command, f"the parent of the container is {command!r}"
    os.kill(monitor, signal.SIGKILL)
    assert engine.wait_for("cc", "exited")["ExitCode"] == 137
    engine.docker("start", "cc")
    assert engine.read_state("cc")["Status"] == "running"


def test_a_killed_zygote_is_replaced(engine):
    assert engine.process is not None
    search = ["pgrep", "-P", str(engine.process.pid), "-f", "zygote"]
    for child in subprocess.check_output(search).split():
        os.kill(int(child), signal.SIGKILL)
    eventually(lambda: engine.docker("run", "--rm", "busybox", "true", check=False).returncode == 0)


def test_build_killed_midway_leaves_no_image_and_builds_again(engine, tmp_path):
    (tmp_path / "Dockerfile").write_text(
        "FROM busybox\nRUN echo one > /one\nRUN sleep 2; echo two > /two\n"
    )
    interrupt(engine, 1, "build", "-t", "half", tmp_path)
    assert "half" not in engine.docker("images").stdout
    check_whole(engine)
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
    begun = time.monotonic()
    engine.sampan(*argv)
    took_s = time.monotonic() - begun
    for part in MOMENTS[1::2]:
        engine.docker("rmi", "-f", "both", check=False)
        interrupt(engine, took_s * part, *argv, client="sampan")
        if "both" in engine.docker("images").stdout:
            for platform in platforms:
                engine.docker("save", "--platform", platform, "-o", tmp_path / "saved", "both")
        check_whole(engine)
    engine.sampan(*argv)
    engine.docker("rmi", "-f", "both")
    engine.docker("builder", "prune", "-af")
    check_whole(engine)
    assert engine.docker("images", "-aq").stdout == images


def test_stop_killed_midway_can_be_asked_for_again(engine):
    for delay_s in (0.02, 0.06, 0.1, 0.3):
        script = "trap 'sleep 0.1; exit 5' TERM; while :; do sleep 0.02; done"
        engine.docker("run", "-d", "--name", "cc", "busybox", "sh", "-c", script)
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
        check_whole(engine)
        engine.docker("rm", "-f", "-v", "cc", check=False)
        assert engine.docker("ps", "-aq").stdout == ""
        check_whole(engine)


def test_prune_killed_midway_leaves_each_image_and_network_whole_or_none(engine):
    def fill() -> None:
        engine.docker("load", stdin=archive_images(range(50)))
        for number in range(6):
            engine.docker("network", "create", f"n{number}")

    engine.sampan("trash", "empty", "-f")  # prunes keep the images of its containers
    fill()
    took_s = _timed(engine, "system", "prune", "-af")
    for part in MOMENTS:
        fill()
        interrupt(engine, took_s * part, "system", "prune", "-af")
        check_whole(engine)
        engine.docker("system", "prune", "-af")
        assert engine.docker("images", "-aq").stdout == ""
        assert engine.docker("network", "ls", "-qf", "type=custom").stdout == ""


def test_exec_killed_midway_leaves_the_container_alone(engine):
    engine.start_idle("cc")
    for delay_s in (0.03, 0.08, 0.12, 0.4):
        interrupt(engine, delay_s, "exec", "cc", "sleep", "1")
        assert engine.read_state("cc")["Status"] == "running"
        assert engine.docker("exec", "cc", "echo", "well").stdout == "well\n"
    check_whole(engine)
    time.sleep(1)
    assert engine.docker("exec", "cc", "ps", "-o", "args").stdout.count("sleep") == 1


def test_load_killed_midway_leaves_a_whole_image_or_none(engine, tmp_path):
    engine.docker("save", "-o", tmp_path / "saved", "busybox")
    saved = (tmp_path / "saved").read_bytes()
    engine.docker("rmi", "busybox")
    took_s = _timed(engine, "load", stdin=saved)
    for part in MOMENTS:
        engine.docker("rmi", "busybox", check=False)
        interrupt(engine, took_s * part, "load", stdin=saved)
        check_whole(engine)
    engine.docker("load", stdin=saved)
    assert engine.docker("run", "--rm", "busybox", "echo", "well").stdout == "well\n"


def test_pull_killed_midway_leaves_a_whole_image_or_none(engine):
    with ScriptedRegistry() as registry:
        name = registry.add(
            "app", busybox_rootfs(), layer_tar({"big": os.urandom(3 << 20), "end": b"end\n"})
        )
        took_s = _timed(engine, "pull", name)
        for part in MOMENTS:
            engine.docker("rmi", name, check=False)
            interrupt(engine, took_s * part, "pull", name)
            check_whole(engine)
        engine.docker("pull", name)
    assert engine.docker("run", "--rm", name, "cat", "end").stdout == "end\n"


def test_pull_killed_while_a_layer_stalls_leaves_nothing(engine):
    released = threading.Event()

    def stall(handler: Handler, blob: bytes) -> None:
        handler.begin(len(blob))
        handler.wfile.write(blob[: len(blob) // 2])
        handler.wfile.flush()
        released.wait(60)

    with ScriptedRegistry() as registry:
        name = registry.add("app", busybox_rootfs(), layer_tar({"big": os.urandom(1 << 20)}))
        registry.faults[registry.layers_of("app")[1]] = stall
        interrupt(engine, 1, "pull", name)
        released.set()
        assert name not in engine.docker("images", "--format", "{{.Repository}}").stdout
        check_whole(engine)
        registry.faults.clear()
        engine.docker("pull", name)
    assert engine.docker("run", "--rm", name, "ls", "/big").stdout == "/big\n"

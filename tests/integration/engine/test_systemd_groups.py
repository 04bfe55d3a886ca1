"""Control groups that systemd makes. `scripts/stock-debian` has what this needs."""

import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

import pytest

from faults.outcome import find_monitor
from integration.harness import BUSYBOX, PATIENCE, eventually, running_engine
from integration.killing import Progress, check_whole, held_commits, kill, wait_until
from integration.small_disk import FULL, MIB, SmallDisk, engine_on_small_disk
from sampan.linux import scopes
from sampan.linux.cgroups import CgroupLayout

OBSTACLE = scopes.find_unavailable_reason(CgroupLayout.detect())
pytestmark = pytest.mark.skipif(bool(OBSTACLE), reason=OBSTACLE)

BY_SYSTEMD = ("--exec-opt", "native.cgroupdriver=systemd")
UNIFIED = Path("/sys/fs/cgroup")


@pytest.fixture(scope="module")
def own():
    with running_engine(*BY_SYSTEMD) as engine:
        yield engine


@pytest.fixture
def scoped(own):
    yield own
    own.remove_containers()


def group_of(engine, name):
    """Where the kernel says that the container's process is."""
    pid = engine.read_state(name)["Pid"]
    return UNIFIED / Path(f"/proc/{pid}/cgroup").read_text().strip().removeprefix("0::/")


def systemctl(*words):
    return subprocess.run(["systemctl", *words], capture_output=True, text=True, check=True).stdout


def wait_until_gone(unit):
    eventually(lambda: unit not in systemctl("list-units", "--all", "--plain", unit), 5)


def scopes_there():
    return [path.name for path in UNIFIED.rglob("docker-*.scope")]


def test_a_container_is_a_scope_with_its_limits(scoped):
    assert "Cgroup Driver: systemd" in scoped.docker("info").stdout
    limits = ("-m", "64m", "--cpus", "0.5", "--pids-limit", "50")
    scoped.start_idle("cc", *limits)
    identifier = scoped.inspect("cc")["Id"]
    group = group_of(scoped, "cc")
    unit = f"docker-{identifier}.scope"
    assert group == UNIFIED / "system.slice" / unit
    files = ("memory.max", "cpu.max", "pids.max")

    def read():
        return [(group / name).read_text().strip() for name in files]

    assert read() == [str(64 << 20), "50000 100000", "50"]
    changes = ("-m", "100m", "--memory-swap", "200m", "--cpus", "0.7", "--pids-limit", "60")
    scoped.docker("update", *changes, "cc")
    changed = [str(100 << 20), "70000 100000", "60"]
    assert read() == changed
    systemctl("daemon-reload")
    systemctl("set-property", "--runtime", unit, "CPUWeight=50", "MemoryHigh=90M")
    assert read() == changed
    used = scoped.read_stats("cc")
    assert used["memory_stats"]["limit"] == 100 << 20
    assert used["pids_stats"]["current"] == 1
    assert "sleep 600" in scoped.docker("top", "cc").stdout
    assert scoped.docker("exec", "cc", "sh", "-c", "echo x > /dev/null; echo ok").stdout == "ok\n"
    scoped.docker("pause", "cc")
    assert (group / "cgroup.freeze").read_text() == "1\n"
    scoped.docker("unpause", "cc")
    scoped.docker("restart", "-t", "0", "cc")
    assert group_of(scoped, "cc") == group
    scoped.docker("rm", "-f", "cc")
    wait_until_gone(unit)


def test_slices_and_paths_work_as_cgroup_parents(scoped, tmp_path):
    for parent, folder in (("web-1.slice", "web.slice/web-1.slice"), ("/web", "web")):
        scoped.docker("run", "-d", "--name", "cc", "--cgroup-parent", parent, BUSYBOX, "sleep", "9")
        assert group_of(scoped, "cc").parent == UNIFIED / folder
        scoped.docker("rm", "-f", "cc")
    (UNIFIED / "web").rmdir()
    (tmp_path / "Dockerfile").write_text(f"FROM {BUSYBOX}\nRUN sleep 600\n")
    build = scoped.client("build", "--no-cache", "--cgroup-parent", "web-1.slice", tmp_path)
    groups = eventually(lambda: list(UNIFIED.glob("web.slice/web-1.slice/docker-*.scope")))
    build.terminate()
    build.wait(30 * PATIENCE)
    wait_until_gone(groups[0].name)


def test_out_of_memory_is_reported(scoped):
    eat = ("dd", "if=/dev/zero", "of=/dev/null", "bs=100M", "count=1")
    for _ in range(5):  # systemd takes the group away as soon as its last process has ended
        limits = ("-m", "16m", "--memory-swap", "16m")
        scoped.docker("run", "--name", "cc", *limits, BUSYBOX, *eat, check=False)
        shown = "{{.State.OOMKilled}}"
        assert scoped.docker("inspect", "-f", shown, "cc").stdout == "true\n"
        scoped.docker("rm", "cc")
    assert "docker-" not in systemctl("list-units", "--failed", "--plain", "docker-*.scope")


def test_containers_of_another_cgroup_driver_keep_running(scoped):
    scoped.start_idle("cc")
    group = group_of(scoped, "cc")
    scoped.options = ("--exec-opt", "native.cgroupdriver=cgroupfs")
    scoped.restart()
    scoped.docker("update", "--pids-limit", "33", "cc")
    assert (group / "pids.max").read_text() == "33\n"
    assert "sleep 600" in scoped.docker("top", "cc").stdout
    assert scoped.docker("exec", "cc", "echo", "ok").stdout == "ok\n"
    scoped.docker("restart", "-t", "0", "cc")
    assert group_of(scoped, "cc").parent == UNIFIED / f"sampan-{scoped.tag}/docker"
    wait_until_gone(group.name)
    scoped.options = BY_SYSTEMD
    scoped.restart()
    scoped.docker("exec", "cc", "true")
    scoped.docker("restart", "-t", "0", "cc")
    assert group_of(scoped, "cc") == group


def test_a_killed_monitor_leaves_no_scope(scoped):
    scoped.start_idle("cc")
    unit = group_of(scoped, "cc").name
    os.kill(find_monitor(scoped, "cc"), signal.SIGKILL)
    assert scoped.docker("wait", "cc").stdout == "137\n"
    wait_until_gone(unit)


@pytest.mark.parametrize("moment", ["monitor", "scope", "process", "record"])
def test_a_start_killed_midway_leaves_no_scope(scoped, moment):
    progress = Progress(scoped)
    scoped.docker("create", "--name", "cc", BUSYBOX, "sleep", "600")
    moments = {"monitor": progress.monitors, "scope": scopes_there, "process": progress.processes}
    with ExitStack() as held:
        if moment == "record":  # it runs, and nobody has been told
            held.enter_context(held_commits(progress.database))
        client = scoped.client("start", "cc")
        wait_until(moments.get(moment, progress.launched), f"no {moment}")
        kill(scoped)
    assert client.wait(60 * PATIENCE) == 1
    scoped.start()
    assert scoped.read_state("cc")["Status"] == "created"
    wait_until(lambda: not scopes_there(), "a scope stays")
    check_whole(scoped)
    scoped.docker("start", "cc")
    assert group_of(scoped, "cc").name in scopes_there()


def test_a_start_on_a_full_disk_leaves_no_scope():
    with engine_on_small_disk(*BY_SYSTEMD) as engine:
        disk = SmallDisk(engine.home / "data")
        for left in (0, MIB // 16, MIB // 4):
            engine.docker("create", "--name", "cc", BUSYBOX, "sleep", "600")
            disk.leave(left)
            failed = engine.docker("start", "cc", check=False)
            if failed.returncode:
                assert FULL in failed.stderr
                wait_until(lambda: not scopes_there(), "a scope stays")
            disk.make_room()
            engine.docker("start", "cc")
            assert scopes_there() == [group_of(engine, "cc").name]
            engine.docker("rm", "-f", "cc")
        wait_until(lambda: not scopes_there(), "a scope stays")

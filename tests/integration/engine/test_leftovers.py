"""What an engine leaves in the kernel: everything while containers run, nothing after that."""

import signal
import subprocess

import pytest

from faults.power_cut import IS_POSSIBLE
from integration.engine.scenes import start_page
from integration.harness import read_page


@pytest.fixture
def engine(own_engine):
    return own_engine


def _kinds(engine):
    return {row.partition(" ")[0] for row in engine.leftovers()}


def test_a_daemon_stopped_without_containers_leaves_nothing(engine):
    engine.docker("network", "create", "back")
    engine.docker("run", "--rm", "--network", "back", "-p", "0:80", "busybox", "true")
    engine.docker("create", "--name", "idle", "--network", "back", "busybox", "true")
    assert {"process", "link", "nft"} <= _kinds(engine)
    engine.stop(signal.SIGTERM)
    engine.check_nothing_is_left()
    engine.start()
    assert engine.docker("start", "-a", "idle").returncode == 0


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_daemon_stopped_with_containers_leaves_them_working(engine, number):
    engine.docker("network", "create", "back")
    address = start_page(engine.docker, "web", "--network", "back")
    pid = engine.read_state("web")["Pid"]
    engine.stop(number)
    assert {"mount", "process", "link", "nft", "cgroup"} == _kinds(engine)
    left = engine.leftovers()
    assert any(row.startswith("mount") and "/netns/" in row for row in left)
    assert any(row.startswith("mount") and "/rootfs/" in row for row in left)
    assert any(row.startswith("link br-") for row in left)
    assert any(row.startswith("link sv") for row in left)
    assert any(row.endswith("sampan-monitor") for row in left)
    assert any(row.startswith(f"process {pid} ") and row.endswith("httpd") for row in left)
    assert read_page(address) == "page\n"
    engine.shut()
    engine.check_nothing_is_left()


def test_detection_sees_loop_devices_and_zygotes(engine):
    engine._note_what_there_is()
    assert any(row.endswith("sampan-zygote") for row in engine.leftovers())
    if not IS_POSSIBLE:
        pytest.skip("no loop devices here")
    (image := engine.home / "disk").write_bytes(bytes(1 << 20))
    device = subprocess.check_output(["losetup", "-f", "--show", image], text=True).strip()
    left = engine.leftovers()
    subprocess.run(["losetup", "-d", device], check=True)
    assert any(row.startswith("loop ") for row in left)

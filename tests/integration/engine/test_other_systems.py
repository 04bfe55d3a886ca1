"""The client on a Python that lacks what macOS's lacks."""

import subprocess
import sys

import pytest

from integration.harness import BUSYBOX

AS_ON_MACOS = """
import _signal, _socket, errno, fcntl, os, platform, select, sys
for module, beginnings in (
    (_signal, "SIGRT SIGPWR SIGPOLL SIGSTKFLT SIGCLD pidfd_ sigwaitinfo sigtimedwait"),
    (_socket, "SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED TCP_KEEPIDLE TCP_CORK MSG_MORE AF_NETLINK"),
    (os, "O_PATH O_TMPFILE O_NOATIME O_DIRECT_ pidfd_ memfd_ eventfd splice copy_file_range pipe2"
     " posix_fa sched_getaffinity getxattr setxattr listxattr fdatasync getresuid waitid"),
    (select, "epoll POLLRDHUP"),
    (fcntl, "F_SETPIPE F_GETPIPE F_ADD_SEALS"),
):
    for name in [name for name in dir(module) if f"{name}_".startswith(tuple(beginnings.split()))]:
        delattr(module, name)
platform.system = lambda: "Darwin"
from sampan.cli.main import entry
sys.exit(entry())
"""
PROJECT = """services:
  web:
    build: .
    command: sleep 600
    stop_grace_period: 0s
    develop: {watch: [{action: sync, path: ., target: /app}]}
"""


@pytest.fixture
def mac(engine, tmp_path):
    def run(*words, status=0):
        words = [sys.executable, "-c", AS_ON_MACOS, "-H", engine.host, *words]
        done = subprocess.run(
            words, input="ahoy", cwd=tmp_path, text=True, capture_output=True, check=False
        )
        assert done.returncode == status, done.stderr
        return done.stdout + done.stderr

    return run


def test_a_container_runs_with_its_streams_and_status(mac):
    assert mac("run", "--rm", "-i", BUSYBOX, "sh", "-c", "cat; exit 3", status=3) == "ahoy"


def test_a_project_is_built_and_used_and_only_watching_is_refused(mac, tmp_path):
    (tmp_path / "Dockerfile").write_text(f"FROM {BUSYBOX}\nCOPY Dockerfile /copied\n")
    (tmp_path / "compose.yaml").write_text(f"name: mac\n{PROJECT}")
    mac("compose", "up", "-d")
    assert mac("exec", "-i", "mac-web-1", "cat") == "ahoy"
    mac("cp", "mac-web-1:/copied", "back")
    mac("cp", "back", "mac-web-1:/again")
    mac("build", "--output", "out", ".")
    assert (tmp_path / "back").read_text() == (tmp_path / "out/copied").read_text()
    assert "needs Linux" in mac("compose", "watch", "--no-up", status=1)
    mac("compose", "down", "--rmi", "local")

"""The engines of a comparison, each started for it and taken away afterwards."""

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from integration.harness import SAMPAN, Engine
from sampan.linux import libc
from support.dockerd import PATH, PEERS, Dockerd, unmount_below

_PODMAN = {
    "containers.conf": """
        [engine]
        runtime = "crun"
        runtimes = {{crun = ["{crun}"]}}
        conmon_path = ["{conda}/bin/conmon", "/usr/bin/conmon"]
        helper_binaries_dir = ["{conda}/lib/podman", "{conda}/bin", "/usr/lib/podman"]
        cgroup_manager = "cgroupfs"
        events_logger = "file"
        tmp_dir = "{home}/tmp"
        [containers]
        default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
        [network]
        network_backend = "netavark"
        network_config_dir = "{home}/networks"
    """,
    "storage.conf": """
        [storage]
        driver = "overlay"
        graphroot = "{home}/root"
        runroot = "{home}/run"
    """,
    "policy.json": '{{"default": [{{"type": "insecureAcceptAnything"}}]}}',
}


def own_place() -> None:
    """Give this process network and mount namespaces of its own, so that what an engine leaves
    behind ends with it. Call it once, before there is another thread."""
    libc.unshare(libc.CLONE_NEWNET | libc.CLONE_NEWNS)
    libc.mount("none", "/", "", libc.MS_REC | libc.MS_PRIVATE)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextmanager
def sampan(*options: str, program: Path = SAMPAN) -> Iterator[Engine]:
    engine = Engine("--log-level", "info", *options)
    engine.program = program
    try:
        engine.start()
        yield engine
    finally:
        engine.destroy()


class DockerdClients(Engine):
    """The clients of the test harness, connected to a dockerd that runs already."""

    def __init__(self, daemon: Dockerd) -> None:
        self.home = daemon.home
        self.host = daemon.host
        self.socket = Path(daemon.host.removeprefix("unix://"))


@contextmanager
def podman() -> Iterator[tuple[Path, dict[str, str]]]:
    """Give podman a home of its own, and yield the program and its environment."""
    home = Path(tempfile.mkdtemp(prefix="sampan-bench-podman-"))
    folder = home / ".config/containers"
    folder.mkdir(parents=True)
    for name, text in _PODMAN.items():
        crun = shutil.which("crun", path=PATH)
        (folder / name).write_text(text.format(home=home, conda=PEERS / "conda", crun=crun))
    environment = {
        **os.environ,
        "HOME": str(home),
        "CONTAINERS_CONF": str(folder / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(folder / "storage.conf"),
    }
    program = shutil.which("podman", path=PATH)
    assert program, "no podman: run scripts/setup --benches"
    try:
        yield Path(program), environment
    finally:
        words = [program, "rm", "-fa", "-t", "0"]
        subprocess.run(words, env=environment, check=False, capture_output=True)
        time.sleep(3)  # each container's end starts one more podman
        unmount_below(home)
        shutil.rmtree(home)

"""A private dockerd to compare with. Start it only in a network namespace of its own."""

import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.programs import TOOLS, program

PEERS = TOOLS / "peers"  # of `scripts/setup --benches`
DOCKERD = Path(os.environ.get("DOCKERD_ROOT", PEERS / "dockerd"))
PATH = f"{DOCKERD}/usr/sbin:{DOCKERD}/usr/bin:{PEERS}/conda/bin:{os.environ['PATH']}"
WAIT_S = 30


def list_fastest_options() -> list[str]:
    options = ["--userland-proxy=false"]
    if (crun := PEERS / "conda/bin/crun").exists():  # Debian 12's is too old for this dockerd
        options += ["--add-runtime", f"crun={crun}", "--default-runtime", "crun"]
    return options


class Dockerd:
    """Docker's daemon, set to its fastest."""

    def __init__(self, *options: str) -> None:
        self.home = Path(tempfile.mkdtemp(prefix="sampan-dockerd-"))
        self.host = f"unix://{self.home}/docker.sock"
        self._options = (*list_fastest_options(), *options)

    def start(self) -> None:
        assert shutil.which("dockerd", path=PATH), "no dockerd: run scripts/setup --benches"
        home = self.home
        with (home / "log").open("wb") as out:
            self._process = subprocess.Popen(
                [
                    *("dockerd", "--data-root", home / "data", "--exec-root", home / "exec"),
                    *("-p", home / "pid", "-H", self.host),
                    *self._options,
                ],
                env={**os.environ, "PATH": PATH},
                stdout=out,
                stderr=out,
            )
        deadline = time.monotonic() + WAIT_S
        while subprocess.run(
            [program("docker"), "-H", self.host, "version"], check=False, capture_output=True
        ).returncode:
            assert self._process.poll() is None, (home / "log").read_text()[-2000:]
            assert time.monotonic() < deadline, "dockerd does not answer"
            time.sleep(0.05)

    def stop(self) -> None:
        """End the daemon, and with it its containers."""
        self._process.send_signal(signal.SIGTERM)
        self._process.wait(WAIT_S)


@contextmanager
def dockerd(*options: str) -> Iterator[Dockerd]:
    engine = Dockerd(*options)
    try:
        engine.start()
        yield engine
    finally:
        engine.stop()
        unmount_below(engine.home)
        shutil.rmtree(engine.home)


def unmount_below(directory: Path) -> None:
    """Unmount what an engine has left mounted, innermost first."""
    rows = Path("/proc/self/mounts").read_text().splitlines()
    for target in reversed([row.split()[1] for row in rows]):
        if target.startswith(f"{directory}/"):
            subprocess.run(["umount", "-l", target], check=True)

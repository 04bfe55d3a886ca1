"""An engine as the benchmark sees it: a client, an address, its time and its memory."""

import os
import re
import resource
import socket
import struct
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from integration.harness import BUSYBOX, docker_cli
from support import accounts

_CREDENTIALS = struct.Struct("3i")  # pid, uid, gid of a socket's other end


class Figure(NamedTuple):
    """Seconds of one piece of work; for memory, MiB as `cost` alone."""

    cost: float  # CPU time of client, daemon, runtime and containers
    wall: float = 0
    client: float = 0  # its part of `cost`
    daemon: float = 0


class Power(NamedTuple):
    """`off` ends a daemon with its containers; `on` starts it and waits until it answers."""

    off: Callable[[], None]
    on: Callable[[], None]


class Driven:
    """`host` is a unix socket in the engine's own home directory, "" if there's no daemon;
    `program` takes the docker CLI's words."""

    def __init__(
        self,
        label: str,
        group: str,
        host: str = "",
        *,
        program: Path | None = None,
        environment: Mapping[str, str] = os.environ,
        power: Power | None = None,
    ) -> None:
        self.label = label
        self._group = group
        self._power = power
        self.socket = Path(host.removeprefix("unix://"))
        self._daemon = self._find_daemon() if host else 0
        self.plain_http = () if host else ("--tls-verify=false",)  # podman must be told
        self._program = program or docker_cli()
        self._environment = {**environment, "DOCKER_HOST": host, "DOCKER_BUILDKIT": "0"}
        self._environment.pop("PYTHONDONTWRITEBYTECODE", None)  # users' interpreters keep bytecode

    def docker(self, *words: str | Path, stdin: bytes = b"", check: bool = True) -> str:
        if not self._daemon and words[0] in {"run", "create", "build"}:
            words = (words[0], f"--cgroup-parent=/{self._group}/{words[0]}", *words[1:])
        done = subprocess.run(
            [self._program, *words],
            env=self._environment,
            input=stdin,
            capture_output=True,
            timeout=600,
            check=False,
        )
        said = done.stderr.decode(errors="replace")[-300:]
        assert not check or done.returncode == 0, f"{self.label}: {words[0]}: {said}"
        return done.stdout.decode(errors="replace").strip()

    @contextmanager
    def buildx(self) -> Iterator[None]:
        """Build with BuildKit's protocol instead of the classic one."""
        self._environment["DOCKER_BUILDKIT"] = "1"
        yield
        self._environment["DOCKER_BUILDKIT"] = "0"

    def time(self, work: Callable[[], object], *, without: int = 0) -> Figure:
        """Measure `work` and what the engine does after it, `without` the process of that id."""

        def read() -> tuple[float, float, float]:
            cost = accounts.read_when_quiet(self._group) - (
                without and accounts.read_process(without)
            )
            client = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
            return cost, client, self._daemon and accounts.read_process(self._daemon)

        os.sync()  # what another engine has left to write doesn't count against this one
        before = read()
        begun_s = time.perf_counter()
        work()
        wall = time.perf_counter() - begun_s
        cost, client, daemon = (now - then for now, then in zip(read(), before, strict=True))
        return Figure(cost, wall, client, daemon)

    def time_boot(self, await_work: Callable[[], object]) -> Figure:
        """Switch the engine off, and measure its start until `await_work` has returned."""
        self._power.off()
        self._daemon = 0
        figure = self.time(lambda: (self._power.on(), await_work()))
        self._daemon = self._find_daemon()
        return figure._replace(daemon=accounts.read_process(self._daemon))

    def timed(self, *words: str | Path, without: int = 0) -> Figure:
        return self.time(lambda: self.docker(*words), without=without)

    def pass_on(self, *words: str, source: Path = Path(os.devnull), to: Sequence[str] = ()) -> None:
        """`source` goes in, and what comes out to the command `to` of the same program, or nowhere:
        more than this process should touch."""
        options: Any = {"env": self._environment, "stderr": subprocess.DEVNULL}
        with source.open("rb") as data, Path(os.devnull).open("wb") as nowhere:
            options |= {"stdin": data, "stdout": subprocess.PIPE if to else nowhere}
            with subprocess.Popen([self._program, *words], **options) as first:
                if to:
                    options |= {"stdin": first.stdout, "stdout": nowhere}
                    subprocess.run([self._program, *to], check=True, **options)
        assert first.returncode == 0, f"{self.label}: {words[0]}: {first.returncode}"

    @contextmanager
    def sleeping(self, count: int = 1) -> Iterator[list[str]]:
        """So many containers that run."""
        names = [self.docker("run", "-d", BUSYBOX, "sleep", "100000") for _ in range(count)]
        try:
            yield names
        finally:
            self.remove(*names)

    def remove(self, *names: str) -> None:
        self.docker("rm", "-f", *(() if self._daemon else ("-t", "0")), *names)  # podman would wait

    def memory_mib(self) -> float:
        """PSS of daemon and helpers, whatever runs in containers left out."""
        return sum(map(_pss_kib, self._processes())) / 1024

    def _find_daemon(self) -> int:
        with socket.socket(socket.AF_UNIX) as peer:
            peer.connect(str(self.socket))
            told = peer.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
        return _CREDENTIALS.unpack(told)[0]

    def _processes(self) -> Iterator[int]:
        """List what the daemon has started, and what names its home (shims and conmon)."""
        daemon = self._daemon or -1
        own = Path("/proc/self/ns/pid").readlink()
        home = self.socket.parent if self._daemon else Path(self._environment["HOME"])
        parents = {}
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (folder / "ns/pid").readlink() != own:
                    continue
                match = re.search(r"^PPid:\s+(\d+)", (folder / "status").read_text(), re.MULTILINE)
                assert match
                names_home = bytes(home) in (folder / "cmdline").read_bytes()
                parents[int(folder.name)] = daemon if names_home else int(match[1])
        for pid in parents:
            above = pid
            while above not in {daemon, 0}:
                above = parents.get(above, 0)
            if above == daemon:
                yield pid


def _pss_kib(pid: int) -> int:
    with suppress(OSError):
        rows = Path(f"/proc/{pid}/smaps_rollup").read_text()
        if match := re.search(r"^Pss:\s+(\d+)", rows, re.MULTILINE):
            return int(match[1])
    return 0

"""The benchmark's workloads, each with its goal: the largest ratio to the fastest peer.

`known` is the last measured ratio of a workload that misses its goal, or nearly does.
docs/internals/performance.md has the floors.

A workload prepares, yields a function that measures once, and cleans up.
"""

import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.speed.driven import Driven, Figure
from bench.speed.large_image import push_large_image
from integration.harness import BUSYBOX, read_page
from support.dockerd import PEERS
from support.programs import program

sys.path.insert(0, str(Path(__file__).parents[2] / "tests/integration/registry"))
from registry_parts import Server

BOTH = ("dockerd", "podman")
CLIENTS = (*BOTH, "`sampan`")
STORES = (*BOTH, "containerd store")
BIG = "localhost/big:latest"
RUN = ("run", "--rm", BUSYBOX, "true")


class Workload(NamedTuple):
    prepare: Callable[[Driven, Path], AbstractContextManager[Callable[[], Figure]]]
    goal: float = 1.0
    peers: tuple[str, ...] = BOTH
    judged_by: str = "cost"
    rounds: int = 0  # for those that hardly vary
    warms_up: bool = True
    known: float = 0.0
    bound_mib: float = 0.0  # replaces the goal in a comparison with the peers


WORKLOADS: dict[str, Workload] = {}


def workload(*facts, **more):
    def keep(function):
        WORKLOADS[function.__name__] = Workload(contextmanager(function), *facts, **more)

    return keep


@workload(0.32, CLIENTS, known=0.35)
def run(engine, scratch):
    """run --rm busybox true"""
    yield lambda: engine.timed(*RUN)


@workload(peers=CLIENTS)
def run_nonet(engine, scratch):
    """the same with --network none"""
    yield lambda: engine.timed("run", "--network", "none", *RUN[1:])


@workload(0.33, CLIENTS, known=0.4)
def run_published(engine, scratch):
    """run -d -p 80"""

    def once() -> Figure:
        figure = engine.timed("run", "-d", "-p", "80", "--name", "web", BUSYBOX, "sleep", "60")
        engine.remove("web")
        return figure

    yield once


@workload()
def run_parallel(engine, scratch):
    """16 runs, 8 at a time"""
    with ThreadPoolExecutor(8) as pool:
        yield lambda: engine.time(lambda: list(pool.map(lambda _: engine.docker(*RUN), range(16))))


@workload()
def run_among_100(engine, scratch):
    """a run while 100 containers are running"""
    with engine.sleeping(100):
        yield lambda: engine.timed(*RUN)


@workload(peers=CLIENTS)
def exec_true(engine, scratch):
    """exec true"""
    with engine.sleeping() as names:
        yield lambda: engine.timed("exec", *names, "true")


@workload(known=1.01)
def rm(engine, scratch):
    """rm of a stopped container"""

    def once() -> Figure:
        engine.docker("run", "--name", "ended", BUSYBOX, "true")
        return engine.timed("rm", "ended")

    yield once


@workload(known=0.87)
def ps_50(engine, scratch):
    """ps -a with 50 containers"""
    names = [engine.docker("create", BUSYBOX, "true") for _ in range(50)]
    yield lambda: engine.timed("ps", "-a")
    engine.docker("rm", *names)


@workload(peers=("dockerd", "`sampan`"))
def compose_10(engine, scratch):
    """compose up -d of 10 services"""
    services = (f"  s{n}: {{image: '{BUSYBOX}', command: sleep 1000}}\n" for n in range(10))
    (scratch / "compose.yaml").write_text(f"name: bench\nservices:\n{''.join(services)}")

    def once() -> Figure:
        figure = engine.timed("compose", "-f", scratch / "compose.yaml", "up", "-d")
        engine.docker("compose", "-f", scratch / "compose.yaml", "down", "-t", "0")
        return figure

    yield once


def _write_lines(engine: Driven, count: int) -> None:
    script = f"yes {'0123456789' * 8} | head -n {count}"
    engine.docker("run", "-d", "--name", "lines", BUSYBOX, "sh", "-c", script)
    engine.docker("wait", "lines")


@workload()
def logs_write(engine, scratch):
    """a container writes 250,000 lines"""

    def once() -> Figure:
        figure = engine.time(lambda: _write_lines(engine, 250_000))
        engine.remove("lines")
        return figure

    yield once


@workload()
def logs_read(engine, scratch):
    """logs of 250,000 lines"""
    _write_lines(engine, 250_000)
    yield lambda: engine.time(lambda: engine.pass_on("logs", "lines"))
    engine.remove("lines")


@contextmanager
def _holding_blob(engine: Driven, scratch: Path) -> Iterator[Path]:
    """Make a file of 100 MB, and the stopped container `holder` with a copy of it."""
    blob = scratch / "blob"
    blob.write_bytes(os.urandom(1 << 20) * 100)
    engine.docker("create", "--name", "holder", BUSYBOX, "true")
    engine.docker("cp", blob, "holder:/blob")
    yield blob
    engine.remove("holder")


@workload(known=0.8)
def exec_pipe(engine, scratch):
    """100 MB through exec -i cat"""
    with _holding_blob(engine, scratch) as blob, engine.sleeping() as names:
        yield lambda: engine.time(lambda: engine.pass_on("exec", "-i", *names, "cat", source=blob))


@workload()
def export(engine, scratch):
    """export of 100 MB"""
    with _holding_blob(engine, scratch):
        yield lambda: engine.time(lambda: engine.pass_on("export", "holder"))


@workload(0.9, judged_by="wall", known=1.16)  # when dockerd does not wait for the disk
def cp_in(engine, scratch):
    """cp of 100 MB into a stopped container (goal: wall-clock time)"""
    with _holding_blob(engine, scratch) as blob:
        yield lambda: engine.timed("cp", blob, "holder:/blob")


@workload()
def cp_out(engine, scratch):
    """the same out of it"""
    with _holding_blob(engine, scratch) as blob:
        yield lambda: engine.timed("cp", "holder:/blob", blob)


def _building(engine: Driven, context: Path, steps: list[str], *options: str):
    (context / "Dockerfile").write_text("\n".join([f"FROM {BUSYBOX}", *steps]))
    return lambda: engine.timed("build", "-q", *options, "-t", "bench/built", context)


def _copying(engine: Driven, context: Path):
    for number in range(2000):
        folder = context / f"d{number % 50}"
        folder.mkdir(exist_ok=True)
        (folder / f"f{number}").write_text(f"{number}\n" * 50)
    return _building(engine, context, ["COPY . /src/"], "--no-cache")


def _list_steps(count: int) -> list[str]:
    return [f"RUN echo {number} > /file{number}" for number in range(count)]


@workload()
def build_cold(engine, scratch):
    """4 RUN steps, classic protocol"""
    yield _building(engine, scratch, _list_steps(4), "--no-cache")


@workload(0.92, known=1.04)  # the docker CLI alone, and 15 %
def build_cached(engine, scratch):
    """10 cached steps, classic protocol"""
    yield _building(engine, scratch, _list_steps(10))


@workload()
def build_copy(engine, scratch):
    """COPY of 2,000 files, classic protocol"""
    yield _copying(engine, scratch)


@workload(0.30, ("dockerd",), known=0.33)
def buildx_cold(engine, scratch):
    """4 RUN steps, buildx"""
    with engine.buildx():
        yield _building(engine, scratch, _list_steps(4), "--no-cache")


@workload(0.42, ("dockerd",), known=0.49)
def buildx_copy(engine, scratch):
    """COPY of 2,000 files, buildx"""
    with engine.buildx():
        yield _copying(engine, scratch)


@workload(0.5, ("dockerd", "`sampan`"), "wall", rounds=2)
def build_large(engine, scratch):
    """a build after one changed file among 100,000, buildx (goal: wall-clock time)"""
    for number in range(100_000):
        folder = scratch / f"d{number % 50}/e{number % 5000}"
        folder.mkdir(parents=True, exist_ok=True)
        (folder / f"f{number}").write_text(f"{number}\n" * 50)
    build = _building(engine, scratch, ["COPY . /src/"])

    def once() -> Figure:
        (scratch / "d0/e0/f0").write_bytes(os.urandom(100))
        return build()

    with engine.buildx():
        yield once
        engine.docker("rmi", "bench/built")
        engine.docker("system", "prune", "-f")


def _make_big_archive() -> bytes:
    """Return a new archive of 1,000 files and 100 MB, half of which can be compressed."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as out:
        for number in range(1000):
            body = os.urandom(50_000) + b"sampan bench " * 3_900
            info = tarfile.TarInfo(f"data/{number % 40}/{number}")
            info.size = len(body)
            out.addfile(info, io.BytesIO(body))
    return buffer.getvalue()


def _import_big(engine: Driven) -> None:
    engine.docker("import", "-", BIG, stdin=_make_big_archive())


@workload(0.36, STORES, known=0.5)
def load(engine, scratch):
    """load of 100 MB"""
    _import_big(engine)
    engine.docker("save", "-o", scratch / "saved.tar", BIG)

    def once() -> Figure:
        engine.docker("rmi", BIG)
        return engine.timed("load", "-i", scratch / "saved.tar")

    yield once
    engine.docker("rmi", BIG)


@workload(1.0, STORES, "wall")  # some engines compress at the import, and others at the push
def push_first(engine, scratch):
    """import and first push of a new 100 MB image (goal: wall-clock time)"""
    archive = scratch / "big.tar"

    def import_and_push(name: str) -> None:
        engine.docker("import", archive, name)
        engine.docker("push", "-q", *engine.plain_http, name)

    def once() -> Figure:
        archive.write_bytes(_make_big_archive())
        with (
            tempfile.TemporaryDirectory(dir=scratch) as root,
            closing(Server(Path(root))) as server,
        ):
            name = f"{server.host}/big"
            figure = engine.time(lambda: import_and_push(name), without=server.pid)
            engine.docker("rmi", name)
            return figure

    yield once


@workload(0.5, STORES, known=0.49)  # receiving, inflating and hashing alone, and 15 %
def pull(engine, scratch):
    """pull of 100 MB"""
    _import_big(engine)
    with closing(Server(scratch)) as server:
        name = f"{server.host}/big"
        engine.docker("tag", BIG, name)
        engine.docker("push", "-q", *engine.plain_http, name)
        engine.docker("rmi", BIG)

        def once() -> Figure:
            engine.docker("rmi", name)  # with its layers: nobody else has them
            return engine.timed("pull", "-q", *engine.plain_http, name, without=server.pid)

        yield once
        engine.docker("rmi", name)


@workload(0.5, STORES, "wall", rounds=2, warms_up=False, known=0.52)
def pull_large(engine, scratch):
    """pull of 2 GB in 12 layers with 100,000 files, and a run of it (goal: wall-clock time)"""
    shared = scratch.with_name(f"sampan-bench-large-{os.getppid()}")  # by all engines' registries
    if is_first := not shared.exists():
        shared.symlink_to(scratch)
    with closing(Server(shared)) as server, ExitStack() as stack:
        if is_first:
            stack.callback(shared.unlink)
            push_large_image(server.host)
        name = f"{server.host}/large"

        def pull_and_run() -> None:
            engine.docker("pull", "-q", *engine.plain_http, name)
            engine.docker("run", "--rm", name, "true")

        def once() -> Figure:
            figure = engine.time(pull_and_run, without=server.pid)
            engine.docker("rmi", name)
            return figure

        yield once


@contextmanager
def _serving(engine: Driven, scratch: Path) -> Iterator[tuple[str, int]]:
    """Run nginx with this machine's libraries and a file of 1 GB; yield its published address."""
    server = "listen 80; root /site; location = / { return 200 hello; }"
    folders = "".join(
        f"{kind}_temp_path /tmp; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    (scratch / "nginx.conf").write_text(
        "daemon off; user root; pid /tmp/pid; events {} "
        f"http {{ access_log off; sendfile on; {folders} server {{ {server} }} }}"
    )
    with (scratch / "big").open("wb") as big:
        big.truncate(10**9)
    nginx = shutil.copy(PEERS / "nginx/usr/sbin/nginx", scratch)
    for library in re.findall(r"/\S+", subprocess.check_output(["ldd", nginx], text=True)):
        shutil.copy(library, scratch)
    loader = next(scratch.glob("ld-*")).name
    name = engine.docker(
        *("run", "-d", "-p", "127.0.0.1:8080:80", "-v", f"{scratch}:/site", BUSYBOX),
        *(f"/site/{loader}", "--library-path", "/site"),
        *("/site/nginx", "-e", "stderr", "-c", "/site/nginx.conf"),
    )
    time.sleep(1)
    yield "127.0.0.1", 8080
    engine.remove(name)


@workload(0.99, known=1.03)  # loopback, and 15 %
def http(engine, scratch):
    """10,000 requests through a published port (wrk, nginx, 16 connections)"""
    with _serving(engine, scratch) as (host, port):
        words = [program("wrk"), "-t1", "-c16", "-d1s", f"http://{host}:{port}/"]

        def once() -> Figure:
            said = []
            figure = engine.time(lambda: said.append(subprocess.check_output(words, text=True)))
            count = next(row.split()[0] for row in said[0].splitlines() if "requests in" in row)
            return Figure(*(part * 10_000 / int(count) for part in figure))

        yield once


@workload(known=1.0)
def tcp_1gb(engine, scratch):
    """1 GB through a published port"""
    with _serving(engine, scratch) as (host, port):
        words = [program("curl"), "-fso", os.devnull, "--noproxy", "*", f"http://{host}:{port}/big"]
        yield lambda: engine.time(lambda: subprocess.run(words, check=True))


@workload(0.4, ("dockerd",), "wall", rounds=7, known=0.41)
def boot_50(engine, scratch):
    """from the daemon's start after a reboot until 50 ports answer (goal: wall-clock time)"""
    ports = range(8100, 8150)
    options = ("--restart", "always", "--stop-signal", "KILL")
    server = (BUSYBOX, "sh", "-c", "echo hello >/tmp/index.html; exec httpd -f -h /tmp")
    names = [engine.docker("run", "-d", *options, "-p", f"{port}:80", *server) for port in ports]
    yield lambda: engine.time_boot(lambda: [read_page(f"127.0.0.1:{port}") for port in ports])
    engine.remove(*names)


@workload(0.65, ("dockerd",), rounds=1)
def idle_memory(engine, scratch):
    """the engine with nothing running, after all of these"""
    time.sleep(16)  # the engine gives free memory back four times a minute
    yield lambda: Figure(engine.memory_mib())


@workload(1.0, ("dockerd",), rounds=1)
def idle_manager(engine, scratch):
    """a minute of a swarm's only manager without services"""
    engine.docker("swarm", "init", "--advertise-addr=127.0.0.1")
    # Some work comes every 15 or 60 s, and a shorter time would count it for only one engine.
    yield lambda: engine.time(lambda: time.sleep(60))
    engine.docker("swarm", "leave", "--force")


@workload(rounds=1, bound_mib=1.5)
def memory_per_container(engine, scratch):
    """each of 20 running containers (goal: in MiB)"""

    def once() -> Figure:
        before = engine.memory_mib()
        with engine.sleeping(20):
            time.sleep(1)  # start-up's own memory is given back
            return Figure(max(engine.memory_mib() - before, 0.001) / 20)

    yield once

"""Compare the daemon's processor time for commands after 100 builds and after many.

Each build has six steps, of which five are new, and takes the tag from the last one's image. The
commands are measured with those nameless images, and again after `image prune`. A build precedes
each measurement, so that no answer can be the last one again. The data root is in memory.
"""

import logging
import statistics
import subprocess
from contextlib import contextmanager
from itertools import count

from faults.outcome import Outcome, check_log, eventually, read_memory_kib, watch_engine
from integration.harness import BUSYBOX
from sampan.engine.builds.cache_usage import MAX_CACHED_STEPS
from support.accounts import read_process
from support.programs import program
from support.tarballs import make_tar

FEW = 100
ROUNDS = 9
BOUND = 2
DOCKERFILE = f"FROM {BUSYBOX}\nCOPY file /\nENV A=b\nCOPY file /again\nLABEL a=b\nCMD true\n"
COMMANDS = {
    "images": ("GET", "/images/json"),
    "images app": ("GET", '/images/json?filters={"reference":["app"]}'),
    "rmi": ("DELETE", "/images/passing"),
    "system df": ("GET", "/system/df"),
    "builder prune": ("POST", '/build/prune?filters={"until":["24h"]}'),
}


@contextmanager
def _mount_memory(root):
    root.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4g", "none", root], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", root], check=True)


class History:
    def __init__(self, engine, *, buildx):
        self._engine = engine
        self._buildx = buildx
        self._numbers = count()

    def build(self):
        files = {"Dockerfile": DOCKERFILE.encode(), "file": b"%d" % next(self._numbers)}
        if self._buildx:
            words = [program("docker-buildx"), "build", "-t", "app", "-"]
            client = {
                "DOCKER_HOST": self._engine.host,
                "DOCKER_CONFIG": self._engine.home / "client",
            }
            subprocess.run(
                words, input=make_tar(files), env=client, capture_output=True, check=True
            )
        else:
            said = self._engine.request("POST", "/build?t=app&q=1", make_tar(files))[1]
            assert b"sha256:" in said, said

    def measure(self, method, path):
        """Return the median of the daemon's ms for one request, and the rows that it prints."""
        engine = self._engine
        times = []
        for _ in range(ROUNDS):
            self.build()
            engine.request("POST", "/images/create?fromSrc=-&repo=passing", make_tar({"a": b"a"}))
            before = read_process(engine.process.pid)
            answer = engine.call(method, path)
            times.append((read_process(engine.process.pid) - before) * 1000)
            engine.request("DELETE", "/images/passing")
        if path == "/system/df":
            answer = answer["Images"] + answer["BuildCache"]
        return statistics.median(times), len(answer) if isinstance(answer, list) else 0

    def measure_all(self):
        measurements = {name: self.measure(*request) for name, request in COMMANDS.items()}
        measurements["builder prune, all shared"] = self.measure("POST", "/build/prune")
        self._engine.call("POST", "/images/prune")
        return measurements | {
            f"{name}, pruned": self.measure(*request) for name, request in COMMANDS.items()
        }


def measure_history(builds, *, buildx=False):
    outcome = Outcome()
    measurements = []
    for total in (FEW, builds):
        with watch_engine(outcome, _mount_memory) as engine:
            history = History(engine, buildx=buildx)
            for number in range(1, total + 1):
                history.build()
                if number % 1000 == 0:
                    logging.getLogger(__name__).info("%d builds", number)
            is_trimmed = eventually(lambda e=engine: _count_steps(e) <= MAX_CACHED_STEPS, 120)
            outcome.check(is_trimmed, "the cache has too many steps")
            measurements.append(history.measure_all())
            memory_mib = read_memory_kib(engine.process.pid) // 1024
            outcome.figures[f"memory after {total} builds"] = f"{memory_mib} MiB"
            check_log(engine, outcome)
    for name, (few_ms, few_rows) in measurements[0].items():
        ms, rows = measurements[1][name]
        outcome.figures[name] = f"{few_ms:.1f} ms, {few_rows} rows; {ms:.1f} ms, {rows} rows"
        bound = BOUND * max(1, rows / max(few_rows, 1))
        outcome.check(ms <= few_ms * bound, f"{name} takes {ms / few_ms:.1f} times as long")
    return outcome


def _count_steps(engine):
    records = engine.call("GET", "/system/df?type=build-cache")["BuildCache"]
    return sum(record["Type"] == "regular" for record in records)

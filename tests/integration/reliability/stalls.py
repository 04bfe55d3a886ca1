"""Measure what stalled clients and servers cost everybody else.

A stall is a generator function: it sets up the stalled participants, yields their number, and lets
them go. Meanwhile everyday commands are timed in turn at the stalled daemon and at an idle one.
"""

import logging
import resource
import socket
import statistics
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from integration.harness import PATIENCE, Engine
from integration.hub.hubs import Hub
from integration.reliability.outcome import Outcome, eventually, memory_kib

Stall = Callable[[], Iterator[int]]
Probe = tuple[Callable[[], object], Callable[[], object]]  # at the stalled daemon, at the idle one

log = logging.getLogger(__name__)

MOST_RATIO = 2.0
MOST_KIB = 500_000 // 1024  # for each stalled client
SPARE_DESCRIPTORS = 16  # pooled connections
PATIENCE_S = 120 * PATIENCE


@dataclass
class Bench:
    """One daemon under stalls. Without `judges` only hangs and leaks are faults, not figures."""

    daemon: Engine | Hub
    probes: Mapping[str, Probe]
    outcome: Outcome
    judges: bool

    def play_all(self, stalls: Mapping[str, Stall], kinds: Collection[str]) -> None:
        """Play the stalls whose names contain one of `kinds`, or all."""
        _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
        for name, stall in stalls.items():
            if not kinds or any(kind in name for kind in kinds):
                self._play(name, stall)

    def _play(self, name: str, stall: Stall) -> None:
        if self.judges:  # memory that earlier stalls have freed would hide the growth
            self.daemon.stop()
            self.daemon.start()
            for stalled, idle in self.probes.values():
                stalled(), idle()  # the first calls load modules
        pid = self.daemon.process.pid
        files, kib = _count_descriptors(pid) + SPARE_DESCRIPTORS, memory_kib(pid)
        with contextmanager(stall)() as count:
            if self.judges:
                eventually(lambda: _is_quiet(pid), PATIENCE_S)  # until all buffers are full
            each_kib = (memory_kib(pid) - kib) // count
            ratios = {what: self._compare(name, what) for what in self.probes}
        shown = ", ".join(f"{what} {ratio:.1f}" for what, ratio in ratios.items())
        self.outcome.figures[f"{count} {name}"] = f"{shown}; {each_kib} KiB each"
        log.info("%s %s: %s; %s KiB each", count, name, shown, each_kib)
        check = self.outcome.check
        let_go = eventually(lambda: _count_descriptors(pid) <= files, PATIENCE_S)
        check(let_go, f"{name}: {_count_descriptors(pid) - files} descriptors stay")
        if self.judges:
            check(max(ratios.values()) <= MOST_RATIO, f"{name}: others are slowed: {shown}")
            check(each_kib <= MOST_KIB, f"{name}: {each_kib} KiB each")

    def _compare(self, name: str, what: str) -> float:
        """Return the probe's median time at the stalled daemon over that at the idle one."""
        stalled, idle = self.probes[what]
        try:
            if not self.judges:
                stalled()
                return 1.0
            turns, end = [], time.monotonic() + 1
            while len(turns) < 3 or time.monotonic() < end:
                turns.append([_time(probe) for probe in (stalled, idle, idle, stalled)])
        except TimeoutError:
            self.outcome.faults.append(f"{name}: {what} hangs")
            return float("inf")
        first, second, third, fourth = zip(*turns, strict=True)
        return statistics.median(first + fourth) / statistics.median(second + third)


def _count_descriptors(pid: int) -> int:
    """Count the open files, without those of the hub's bounded pool of database connections."""
    count = 0
    for link in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            count += not link.readlink().name.startswith("hub.db")
    return count


def _is_quiet(pid: int) -> bool:
    """Return whether the process takes next to no processor time for a second, nor wants any."""
    before = _ticks(pid)
    time.sleep(1)
    with suppress(OSError):  # a thread has just ended
        states = [_read_stat(thread)[0] for thread in Path(f"/proc/{pid}/task").iterdir()]
        return _ticks(pid) - before <= 2 and "R" not in states
    return False


def _time(probe: Callable[[], object]) -> float:
    begun = time.monotonic()
    probe()
    return time.monotonic() - begun


def _ticks(pid: int) -> int:
    return sum(map(int, _read_stat(Path(f"/proc/{pid}"))[11:13]))


def _read_stat(task: Path) -> list[str]:
    return (task / "stat").read_text().rpartition(")")[2].split()


def request(line: str, body: bytes = b"", *headers: str) -> bytes:
    """Return an HTTP request. With headers of the caller's, the body may be just a beginning."""
    rows = headers or ("Content-Type: application/json", f"Content-Length: {len(body)}")
    return "\r\n".join([f"{line} HTTP/1.1", "Host: localhost", *rows, "", ""]).encode() + body


def half_upload(line: str, beginning: bytes) -> bytes:
    """Return a request whose chunked body stops after `beginning`."""
    chunk = b"%x\r\n%b\r\n" % (len(beginning), beginning) if beginning else b""
    return request(line, chunk, "Transfer-Encoding: chunked")


def clients(
    address: Path | tuple[str, int], requests: Iterable[bytes], *, answered: bool = False
) -> Iterator[int]:
    """Send each request on a connection of its own, then neither send nor read.

    With `answered`, wait until each answer has begun with a good status.
    """
    with ExitStack() as stack:
        count = 0
        for data in requests:
            family = socket.AF_UNIX if isinstance(address, Path) else socket.AF_INET
            client = stack.enter_context(socket.socket(family))
            client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            client.connect(str(address) if isinstance(address, Path) else address)
            client.settimeout(PATIENCE_S)
            client.sendall(data)
            if answered:
                head = client.recv(400, socket.MSG_PEEK)
                assert head[9:12] in {b"200", b"101"}, head
            count += 1
        yield count


class SilentServer:
    """A server on loopback that accepts connections, and neither reads nor answers."""

    def __init__(self) -> None:
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=1024)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        self._callers: list[socket.socket] = []
        self._thread = threading.Thread(target=self._accept)
        self._thread.start()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                self._callers.append(self._listener.accept()[0])

    def wait_for(self, count: int) -> None:
        assert eventually(lambda: len(self._callers) >= count, PATIENCE_S), len(self._callers)

    def close(self) -> None:
        with suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)
        self._thread.join()
        for one in (self._listener, *self._callers):
            one.close()

"""`docker stats`: a container's resource usage, once or every second.

Numbers come from the cgroup and from the network namespace's interface counters. A container
that isn't running has zeros, as with Docker.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.linux.cgroup_stats import GroupStats, IoEntry, read_stats
from sampan.linux.cgroups import CgroupLayout
from sampan.wire import stats
from sampan.wire.stats import BlkioEntry, ContainerStats, CpuStats, NetworkStats

PERIOD_S = 1.0
SHARED_S = 0.5  # all followers of a container share a sample for this long

_COUNTERS = ("bytes", "packets", "errors", "dropped")  # the first columns of /proc/net/dev
_NOTHING = ContainerStats(read=gotime.format_ns(0), preread="")


class Stats(ContainerVerb, kw_only=True):
    layout: CgroupLayout
    _recent: dict[str, ContainerStats] = field(default_factory=dict)
    _sampling: KeyedLocks = field(default_factory=KeyedLocks)

    def stream(
        self, text: str, *, follow: bool, one_shot: bool = False
    ) -> AsyncIterator[ContainerStats]:
        """Return one sample (after a second, unless `one_shot`), or with `follow` one a second.

        Raises NoSuchContainer at once.
        """
        container = self.registry.get(text)
        return self._stream_samples(container, follow=follow, one_shot=one_shot)

    async def _stream_samples(
        self, container: Container, *, follow: bool, one_shot: bool
    ) -> AsyncIterator[ContainerStats]:
        """Yield the container's stats once, or every second if `follow` is set."""
        before = _NOTHING
        if not one_shot and not follow and container.state.running:
            before = await self.workers.run(self._take_sample, container)
            await asyncio.sleep(PERIOD_S)
        while True:
            current = self.registry.find(container.id)
            if current is None:
                return
            if follow:
                sample = await self._share_sample(current)
            else:
                sample = await self.workers.run(self._take_sample, current)
            earlier = {"preread": before.read, "precpu_stats": before.cpu_stats}
            yield replace(sample, name=f"/{current.name}", id=current.id, **earlier)
            if not follow:
                return
            before = sample
            await asyncio.sleep(PERIOD_S)

    async def _share_sample(self, container: Container) -> ContainerStats:
        """Return a recent sample of this run, so that many followers don't exhaust the workers."""
        key = f"{container.id} {container.state.pid}"
        async with self._sampling.hold(key):
            if key not in self._recent:
                self._recent[key] = await self.workers.run(self._take_sample, container)
                asyncio.get_running_loop().call_later(SHARED_S, self._recent.pop, key)
            return self._recent[key]

    def _take_sample(self, container: Container) -> ContainerStats:
        """Read the container's cgroup and network counters; empty if it isn't running."""
        now = gotime.now_ns()
        task = self.live.tasks.get(container.id)
        if task is None or not container.state.pid:
            return _NOTHING
        try:
            used = read_stats(self.layout, task.spec.cgroup_path)
            networks = read_interface_counters(container.state.pid)
        except OSError:  # the container is exiting
            return _NOTHING
        return ContainerStats(
            read=gotime.format_ns(now),
            preread="",
            cpu_stats=_describe_cpu(used),
            pids_stats=stats.PidsStats(current=used.pids, limit=used.pids_limit),
            blkio_stats=stats.BlkioStats(
                io_service_bytes_recursive=_describe_io(used.io_bytes),
                io_serviced_recursive=_describe_io(used.io_operations),
            ),
            memory_stats=stats.MemoryStats(
                usage=used.memory.usage_bytes,
                max_usage=used.memory.max_usage_bytes,
                stats=used.memory.details,
                failcnt=used.memory.failures,
                limit=_cap_memory_bytes(used.memory.limit_bytes),
            ),
            networks=networks,
        )


def _describe_cpu(used: GroupStats) -> CpuStats:
    return CpuStats(
        cpu_usage=stats.CpuUsage(
            total_usage=used.cpu.total_ns,
            percpu_usage=list(used.cpu.per_cpu_ns) or None,
            usage_in_kernelmode=used.cpu.kernel_ns,
            usage_in_usermode=used.cpu.user_ns,
        ),
        system_cpu_usage=_read_machine_cpu_ns(),
        online_cpus=os.cpu_count() or 1,
        throttling_data=stats.ThrottlingData(
            periods=used.cpu.periods,
            throttled_periods=used.cpu.throttled_periods,
            throttled_time=used.cpu.throttled_ns,
        ),
    )


def _describe_io(entries: tuple[IoEntry, ...]) -> list[BlkioEntry] | None:
    return [
        BlkioEntry(major=entry.major, minor=entry.minor, op=entry.operation, value=entry.value)
        for entry in entries
    ] or None


def _read_machine_cpu_ns() -> int:
    """Add the first seven columns of the `cpu` row of /proc/stat, as Docker does."""
    with Path("/proc/stat").open() as lines:
        ticks = sum(map(int, lines.readline().split()[1:8]))
    return ticks * NANOS // os.sysconf("SC_CLK_TCK")


def _cap_memory_bytes(limit: int) -> int:
    """Cap a memory limit (0: none) at the host's memory."""
    total = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return min(limit or total, total)


def read_interface_counters(pid: int) -> dict[str, NetworkStats]:
    """Read the counters of the process's non-loopback interfaces; empty on the host network."""
    counters: dict[str, NetworkStats] = {}
    if os.readlink(f"/proc/{pid}/ns/net") == os.readlink("/proc/self/ns/net"):  # noqa: PTH115 - magic links
        return counters
    for line in Path(f"/proc/{pid}/net/dev").read_text().splitlines()[2:]:
        name, _, columns = line.partition(":")
        numbers = [int(word) for word in columns.split()]
        if name.strip() != "lo":
            received = {f"rx_{what}": numbers[at] for at, what in enumerate(_COUNTERS)}
            sent = {f"tx_{what}": numbers[8 + at] for at, what in enumerate(_COUNTERS)}
            counters[name.strip()] = NetworkStats(**received, **sent)
    return counters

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

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container
from sampan.lib.concurrency.locks import KeyedLocks
from sampan.lib.go import gotime
from sampan.lib.units import NANOS
from sampan.linux.cgroup_stats import GroupStats, IoEntry, read_stats
from sampan.linux.cgroups import CgroupLayout
from sampan.wire import stats
from sampan.wire.stats import BlkioEntry, ContainerStats, CpuStats, NetworkStats

SAMPLE_INTERVAL_S = 1.0
SAMPLE_CACHE_TTL_S = 0.5  # all followers of a container share a sample for this long

_COUNTERS = ("bytes", "packets", "errors", "dropped")  # the first columns of /proc/net/dev
_EMPTY_STATS = ContainerStats(read=gotime.format_ns(0), preread="")


class Stats(ContainerOperation, kw_only=True):
    layout: CgroupLayout
    _recent: dict[str, ContainerStats] = field(default_factory=dict)
    _sample_locks: KeyedLocks = field(default_factory=KeyedLocks)

    def stream(
        self, name_or_id: str, *, follow: bool, one_shot: bool = False
    ) -> AsyncIterator[ContainerStats]:
        """Return one sample (after a second, unless `one_shot`), or with `follow` one a second.

        Raises NoSuchContainer at once.
        """
        container = self.registry.get(name_or_id)
        return self._stream_samples(container, follow=follow, one_shot=one_shot)

    async def _stream_samples(
        self, container: Container, *, follow: bool, one_shot: bool
    ) -> AsyncIterator[ContainerStats]:
        """Yield the container's stats once, or with `follow` every second until it is removed.

        Each has the previous sample's time and CPU usage. For that, a single result for a running
        container takes two samples a second apart, unless `one_shot`.
        """
        previous = _EMPTY_STATS
        if not one_shot and not follow and container.state.running:
            previous = await self.workers.run(self._take_sample, container)
            await asyncio.sleep(SAMPLE_INTERVAL_S)
        while True:
            current = self.registry.find(container.id)
            if current is None:
                return
            if follow:
                sample = await self._get_cached_sample(current)
            else:
                sample = await self.workers.run(self._take_sample, current)
            previous_fields = {"preread": previous.read, "precpu_stats": previous.cpu_stats}
            yield replace(sample, name=f"/{current.name}", id=current.id, **previous_fields)
            if not follow:
                return
            previous = sample
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    async def _get_cached_sample(self, container: Container) -> ContainerStats:
        """Return a recent sample of this run, so that many followers don't exhaust the workers."""
        key = f"{container.id} {container.state.pid}"
        async with self._sample_locks.hold(key):
            if key not in self._recent:
                self._recent[key] = await self.workers.run(self._take_sample, container)
                asyncio.get_running_loop().call_later(SAMPLE_CACHE_TTL_S, self._recent.pop, key)
            return self._recent[key]

    def _take_sample(self, container: Container) -> ContainerStats:
        """Read the container's cgroup and network counters; empty if it isn't running.

        Blocks. An OSError also gives the empty sample.
        """
        now = gotime.now_ns()
        task = self.live.tasks.get(container.id)
        if task is None or not container.state.pid:
            return _EMPTY_STATS
        try:
            usage = read_stats(self.layout, task.spec.cgroup_path)
            networks = read_interface_counters(container.state.pid)
        except OSError:  # the container is exiting
            return _EMPTY_STATS
        return ContainerStats(
            read=gotime.format_ns(now),
            preread="",
            cpu_stats=_describe_cpu(usage),
            pids_stats=stats.PidsStats(current=usage.pids, limit=usage.pids_limit),
            blkio_stats=stats.BlkioStats(
                io_service_bytes_recursive=_describe_io(usage.io_bytes),
                io_serviced_recursive=_describe_io(usage.io_operations),
            ),
            memory_stats=stats.MemoryStats(
                usage=usage.memory.usage_bytes,
                max_usage=usage.memory.max_usage_bytes,
                stats=usage.memory.details,
                failcnt=usage.memory.failures,
                limit=_cap_memory_bytes(usage.memory.limit_bytes),
            ),
            networks=networks,
        )


def _describe_cpu(usage: GroupStats) -> CpuStats:
    """Return the cgroup's CPU statistics, with the host's total CPU time and CPU count."""
    return CpuStats(
        cpu_usage=stats.CpuUsage(
            total_usage=usage.cpu.total_ns,
            percpu_usage=list(usage.cpu.per_cpu_ns) or None,
            usage_in_kernelmode=usage.cpu.kernel_ns,
            usage_in_usermode=usage.cpu.user_ns,
        ),
        system_cpu_usage=_read_machine_cpu_ns(),
        online_cpus=os.cpu_count() or 1,
        throttling_data=stats.ThrottlingData(
            periods=usage.cpu.periods,
            throttled_periods=usage.cpu.throttled_periods,
            throttled_time=usage.cpu.throttled_ns,
        ),
    )


def _describe_io(entries: tuple[IoEntry, ...]) -> list[BlkioEntry] | None:
    """Convert block I/O entries to their API form; return None if there are none."""
    return [
        BlkioEntry(major=entry.major, minor=entry.minor, op=entry.operation, value=entry.value)
        for entry in entries
    ] or None


def _read_machine_cpu_ns() -> int:
    """Return the host's CPU time: the first seven `cpu` columns of /proc/stat, as in Docker."""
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
        numbers = [int(column) for column in columns.split()]
        if name.strip() != "lo":
            received = {f"rx_{counter}": numbers[index] for index, counter in enumerate(_COUNTERS)}
            sent = {f"tx_{counter}": numbers[8 + index] for index, counter in enumerate(_COUNTERS)}
            counters[name.strip()] = NetworkStats(**received, **sent)
    return counters

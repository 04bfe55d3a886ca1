"""Read a control group's usage from either version into one shape.

Names and units are those of Docker's stats; a missing controller yields zeros. Reading a group that
is being removed raises FileNotFoundError or OSError (ENODEV).
"""

import os
from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct, field

from sampan.linux.cgroups import CgroupLayout, CgroupVersion

_TICK_NS = 1_000_000_000 // os.sysconf("SC_CLK_TCK")


class CgroupCpuStats(Struct, frozen=True, kw_only=True):
    total_ns: int = 0
    user_ns: int = 0
    kernel_ns: int = 0
    per_cpu_ns: tuple[int, ...] = ()  # version 1 only
    periods: int = 0
    throttled_periods: int = 0
    throttled_ns: int = 0


class CgroupMemoryStats(Struct, frozen=True, kw_only=True):
    usage_bytes: int = 0
    max_usage_bytes: int = 0
    # 0 means unlimited.
    limit_bytes: int = 0
    failures: int = 0
    details: dict[str, int] = field(default_factory=dict)  # memory.stat


class IoEntry(Struct, frozen=True):
    """One row of io_service_bytes_recursive or io_serviced_recursive."""

    major: int
    minor: int
    operation: str  # as in dockerd: Read, Write, Sync, ... in v1; read, write in v2
    value: int


class GroupStats(Struct, frozen=True, kw_only=True):
    cpu: CgroupCpuStats
    memory: CgroupMemoryStats
    pids: int = 0
    pids_limit: int = 0  # 0 means unlimited
    io_bytes: tuple[IoEntry, ...] = ()
    io_operations: tuple[IoEntry, ...] = ()


def read_stats(layout: CgroupLayout, group: str) -> GroupStats:
    if layout.version is CgroupVersion.V2 and (directory := layout.find_directory(group, "")):
        return GroupStats(
            cpu=_read_cpu_v2(directory),
            memory=_read_memory_v2(directory),
            pids=_read_number(directory / "pids.current"),
            pids_limit=_read_number(directory / "pids.max"),
            io_bytes=tuple(_read_io_v2(directory, {"rbytes": "read", "wbytes": "write"})),
            io_operations=tuple(_read_io_v2(directory, {"rios": "read", "wios": "write"})),
        )
    pids = layout.find_directory(group, "pids")
    blkio = layout.find_directory(group, "blkio")
    return GroupStats(
        cpu=_read_cpu_v1(layout, group),
        memory=_read_memory_v1(layout.find_directory(group, "memory")),
        pids=_read_number(pids / "pids.current") if pids else 0,
        pids_limit=_read_number(pids / "pids.max") if pids else 0,
        io_bytes=tuple(_read_io_v1(blkio, "io_service_bytes")),
        io_operations=tuple(_read_io_v1(blkio, "io_serviced")),
    )


def read_usage(layout: CgroupLayout, group: str) -> tuple[int, int]:
    """Return the CPU time in ns, and the memory in bytes without the inactive page cache.

    A missing group or controller yields 0. This is polled continuously for all containers, so it
    reads as little as possible.
    """

    def read(controller: str, name: str, key: bytes = b"") -> int:
        base = layout.unified if is_unified else layout.controllers.get(controller)
        if base is None:
            return 0
        try:
            with open(f"{base}/{group}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - speed
                text = file.read(16384)
        except FileNotFoundError:  # the controller is off
            return 0
        return int((text.partition(key)[2] if key else text).partition(b"\n")[0] or 0)

    if is_unified := layout.version is CgroupVersion.V2:
        cpu_ns = 1000 * read("", "cpu.stat", b"usage_usec ")
        usage_bytes = read("", "memory.current")
        return cpu_ns, max(0, usage_bytes - read("", "memory.stat", b"\ninactive_file "))
    usage_bytes = read("memory", "memory.usage_in_bytes")
    inactive = read("memory", "memory.stat", b"\ntotal_inactive_file ")
    return read("cpuacct", "cpuacct.usage"), max(0, usage_bytes - inactive)


def _read_text(path: Path) -> str:
    """Return a file's text; "" where the controller has no such file."""
    try:
        return path.read_text().strip()
    except FileNotFoundError:
        return ""


def _read_number(path: Path) -> int:
    """Return the number in a file; 0 for "max" or a missing file."""
    text = _read_text(path)
    return int(text) if text.isdecimal() else 0


def _read_rows(path: Path) -> dict[str, int]:
    """Parse a cgroup file of `name number` lines."""
    rows = (row.split() for row in _read_text(path).splitlines())
    return {row[0]: int(row[1]) for row in rows if len(row) == 2}


def _read_cpu_v1(layout: CgroupLayout, group: str) -> CgroupCpuStats:
    """Read CPU usage and throttling; all zeros if the cpuacct controller isn't mounted."""
    cpuacct = layout.find_directory(group, "cpuacct")
    if cpuacct is None:
        return CgroupCpuStats()
    ticks = _read_rows(cpuacct / "cpuacct.stat")
    cpu = layout.find_directory(group, "cpu")
    throttling = _read_rows(cpu / "cpu.stat") if cpu else {}
    return CgroupCpuStats(
        total_ns=_read_number(cpuacct / "cpuacct.usage"),
        user_ns=ticks.get("user", 0) * _TICK_NS,
        kernel_ns=ticks.get("system", 0) * _TICK_NS,
        per_cpu_ns=tuple(map(int, (cpuacct / "cpuacct.usage_percpu").read_text().split())),
        periods=throttling.get("nr_periods", 0),
        throttled_periods=throttling.get("nr_throttled", 0),
        throttled_ns=throttling.get("throttled_time", 0),
    )


def _read_cpu_v2(directory: Path) -> CgroupCpuStats:
    rows = _read_rows(directory / "cpu.stat")
    return CgroupCpuStats(
        total_ns=rows.get("usage_usec", 0) * 1000,
        user_ns=rows.get("user_usec", 0) * 1000,
        kernel_ns=rows.get("system_usec", 0) * 1000,
        periods=rows.get("nr_periods", 0),
        throttled_periods=rows.get("nr_throttled", 0),
        throttled_ns=rows.get("throttled_usec", 0) * 1000,
    )


def _read_memory_v1(directory: Path | None) -> CgroupMemoryStats:
    """Read memory usage; all zeros without a directory. A limit of 2**62 or more becomes 0."""
    if directory is None:
        return CgroupMemoryStats()
    limit = _read_number(directory / "memory.limit_in_bytes")
    return CgroupMemoryStats(
        usage_bytes=_read_number(directory / "memory.usage_in_bytes"),
        max_usage_bytes=_read_number(directory / "memory.max_usage_in_bytes"),
        limit_bytes=0 if limit >= 1 << 62 else limit,
        failures=_read_number(directory / "memory.failcnt"),
        details=_read_rows(directory / "memory.stat"),
    )


def _read_memory_v2(directory: Path) -> CgroupMemoryStats:
    """Read memory usage; `failures` is the `oom` count in memory.events."""
    return CgroupMemoryStats(
        usage_bytes=_read_number(directory / "memory.current"),
        max_usage_bytes=_read_number(directory / "memory.peak"),
        limit_bytes=_read_number(directory / "memory.max"),
        failures=_read_rows(directory / "memory.events").get("oom", 0),
        details=_read_rows(directory / "memory.stat"),
    )


def _read_io_v1(directory: Path | None, name: str) -> Iterator[IoEntry]:
    """Yield the per-device rows of `blkio.throttle.NAME_recursive` or `blkio.NAME_recursive`.

    The first file that exists is used; without either, nothing is yielded.
    """
    names = (f"blkio.throttle.{name}_recursive", f"blkio.{name}_recursive")
    path = next(
        (
            directory / file_name
            for file_name in names
            if directory and (directory / file_name).exists()
        ),
        None,
    )
    for line in path.read_text().splitlines() if path else ():
        row = line.split()
        if len(row) == 3:  # the last row is the total over all devices
            major, _, minor = row[0].partition(":")
            yield IoEntry(int(major), int(minor), row[1], int(row[2]))


def _read_io_v2(directory: Path, operations: dict[str, str]) -> Iterator[IoEntry]:
    """Yield the per-device counters of `io.stat`; `operations` maps keys to operation names."""
    for line in _read_text(directory / "io.stat").splitlines():
        device, *pairs = line.split()
        major, _, minor = device.partition(":")
        values = dict(pair.split("=", 1) for pair in pairs if "=" in pair)
        for key, operation in operations.items():
            if key in values:
                yield IoEntry(int(major), int(minor), operation, int(values[key]))

"""Monitor the host for low memory and reboots."""

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import BaseComponent
from sampan.recorder import facts
from sampan.recorder.facts import Problem
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RecorderStore
from sampan.wire.recorder.formatting import format_bytes, format_rough_duration
from sampan.wire.recorder.records import DiskView, MachineView, RecordedFact

MACHINE_SUBJECT = "the machine"
MEMORY_SUBJECT = "the memory"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_MEMINFO = Path("/proc/meminfo")
_ZFS_ARC_STATS = Path("/proc/spl/kstat/zfs/arcstats")
# Keys and values in the store's key-value table.
_BOOT_KEY = "boot"
_ENGINE_KEY = "engine"
_ENGINE_RUNNING = "runs"
_ENGINE_STOPPED = "ended"
_MIN_AVAILABLE_BYTES = 1 << 30  # or 5% of total memory, if that is less
_RECOVERY_FACTOR = 2  # hysteresis: resolving a problem needs this multiple of the threshold


class MemorySpace(Struct, frozen=True):
    available_bytes: int
    size_bytes: int


def measure_memory() -> MemorySpace:
    """Return the machine's memory without swap, counting the ZFS cache as available. Blocks."""
    sizes_kb = {}
    for line in _MEMINFO.read_text().splitlines():
        name, _, size = line.partition(":")
        sizes_kb[name] = int(size.split()[0])
    available_bytes = sizes_kb["MemAvailable"] * 1024 + _measure_zfs_cache()
    return MemorySpace(available_bytes, sizes_kb["MemTotal"] * 1024)


def _measure_zfs_cache() -> int:
    """Return the reclaimable ZFS ARC bytes, which the kernel doesn't count as available."""
    with suppress(OSError, KeyError, ValueError):
        rows = [line.split() for line in _ZFS_ARC_STATS.read_text().splitlines()]
        sizes = {row[0]: row[-1] for row in rows if row}
        return max(0, int(sizes["size"]) - int(sizes["c_min"]))
    return 0


def describe_machine(disks: list[DiskView]) -> MachineView:
    """Return the host's current CPU, load, memory and boot time. Blocks."""
    memory = measure_memory()
    return MachineView(
        Cores=os.cpu_count() or 1,
        Load=os.getloadavg()[0],
        MemoryAvailable=memory.available_bytes,
        MemorySize=memory.size_bytes,
        Booted=_read_boot_time_s(),
        Disks=disks,
    )


def _read_boot_time_s() -> float:
    return time.time() - time.clock_gettime(time.CLOCK_BOOTTIME)


class MachineWatch(BaseComponent, kw_only=True):
    settings: RecorderSettings
    workers: Workers
    store: RecorderStore
    problems: Mapping[str, Problem]
    _failing_since_s: dict[str, float] = field(default_factory=dict)  # by subject: failing since

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch("machine", self._find_problems, self._format_resolution)

    def record_start(self) -> RecordedFact | None:
        """Record the engine's start; return a fact if the host rebooted cleanly since the last.

        An unclean reboot becomes a finding instead. Raises Unavailable. Blocks.
        """
        marks = self.store.read_marks()
        boot_id = _BOOT_ID.read_text().strip()
        self.store.write_marks({_BOOT_KEY: boot_id, _ENGINE_KEY: _ENGINE_RUNNING})
        if marks.get(_BOOT_KEY, boot_id) == boot_id:
            return None
        if marks.get(_ENGINE_KEY) == _ENGINE_RUNNING:
            self._failing_since_s[MACHINE_SUBJECT] = time.monotonic()
            return None
        return RecordedFact(
            Subject=MACHINE_SUBJECT,
            Kind=facts.BOOTED,
            Time=_read_boot_time_s(),
            What="was restarted",
        )

    def record_shutdown(self) -> None:
        """Record a clean engine shutdown. Raises Unavailable. Blocks."""
        self.store.write_marks({_ENGINE_KEY: _ENGINE_STOPPED})

    def _format_resolution(self, subject: str) -> str:
        return "was available again" if subject == MEMORY_SUBJECT else "has kept running"

    async def _find_problems(self) -> list[ProblemFinding]:
        memory = await self.workers.run(measure_memory)
        return list(filter(None, (self._evaluate_memory(memory), self._evaluate_reboot())))

    def _evaluate_memory(self, memory: MemorySpace) -> ProblemFinding | None:
        """Track low memory; return a finding after `failure_threshold_s`, or at once if it is open.

        Low is under 1 GiB or 5% of the total, whichever is less; twice that while the problem is
        open.
        """
        is_open = MEMORY_SUBJECT in self.problems
        low_bytes = min(memory.size_bytes / 20, _MIN_AVAILABLE_BYTES) * (
            _RECOVERY_FACTOR if is_open else 1
        )
        if memory.available_bytes >= low_bytes:
            self._failing_since_s.pop(MEMORY_SUBJECT, None)
            return None
        since_s = self._failing_since_s.setdefault(MEMORY_SUBJECT, time.monotonic())
        if not is_open and time.monotonic() - since_s < self.settings.failure_threshold_s:
            return None
        free = f"{format_bytes(memory.available_bytes)} of {format_bytes(memory.size_bytes)}"
        command = "sampan stats --no-stream"
        return ProblemFinding(
            MEMORY_SUBJECT, "was nearly used up", f"{free} were available", command
        )

    def _evaluate_reboot(self) -> ProblemFinding | None:
        """Return a finding during the first `cooldown_s` after an unclean reboot was detected."""
        since_s = self._failing_since_s.get(MACHINE_SUBJECT)
        if since_s is None or time.monotonic() - since_s > self.settings.cooldown_s:
            return None
        age = format_rough_duration(
            time.time() - _read_boot_time_s() - (time.monotonic() - since_s)
        )
        detail = (
            f"it had booted {age} before, without a clean shutdown, as after a power cut or a crash"
        )
        return ProblemFinding(
            MACHINE_SUBJECT, "came back from an outage", detail, "journalctl -b -1 -e"
        )

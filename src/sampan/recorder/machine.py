"""Monitor the host for low memory and reboots."""

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.lib.concurrency.workers import Workers
from sampan.lib.structs import Collaborator
from sampan.recorder import facts
from sampan.recorder.facts import Problem
from sampan.recorder.settings import RecorderSettings
from sampan.recorder.store import RecorderStore
from sampan.wire.recorder.records import DiskView, MachineView, RecordedFact
from sampan.wire.recorder.wording import format_bytes, format_span

MACHINE = "the machine"
MEMORY = "the memory"
_BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
_MEMINFO = Path("/proc/meminfo")
_ZFS_CACHE = Path("/proc/spl/kstat/zfs/arcstats")
_BOOT, _ENGINE = "boot", "engine"  # keys of marks
_RUNS = "runs"
_ENDED = "ended"
_LOW_BYTES = 1 << 30  # or 5% of total memory, if that is less
_MARGIN = 2  # hysteresis: resolving a problem needs this multiple of the threshold


class MemorySpace(Struct, frozen=True):
    available_bytes: int
    size_bytes: int


def measure_memory() -> MemorySpace:
    """Return the machine's memory, without swap. Blocks."""
    sizes_kb = {}
    for line in _MEMINFO.read_text().splitlines():
        name, _, size = line.partition(":")
        sizes_kb[name] = int(size.split()[0])
    available_bytes = sizes_kb["MemAvailable"] * 1024 + _measure_zfs_cache()
    return MemorySpace(available_bytes, sizes_kb["MemTotal"] * 1024)


def _measure_zfs_cache() -> int:
    """Return the reclaimable ZFS ARC bytes, which the kernel doesn't count as available."""
    with suppress(OSError, KeyError, ValueError):
        rows = [line.split() for line in _ZFS_CACHE.read_text().splitlines()]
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


class MachineWatch(Collaborator, kw_only=True):
    settings: RecorderSettings
    workers: Workers
    store: RecorderStore
    problems: Mapping[str, Problem]
    _since_s: dict[str, float] = field(default_factory=dict)  # by subject: failing since

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch("machine", self._find, self._word_end)

    def note_start(self) -> RecordedFact | None:
        """Record the engine's start; return a fact if the host rebooted cleanly since the last.

        An unclean reboot becomes a finding instead. Raises Unavailable. Blocks.
        """
        marks = self.store.read_marks()
        boot = _BOOT_ID.read_text().strip()
        self.store.write_marks({_BOOT: boot, _ENGINE: _RUNS})
        if marks.get(_BOOT, boot) == boot:
            return None
        if marks.get(_ENGINE) == _RUNS:
            self._since_s[MACHINE] = time.monotonic()
            return None
        return RecordedFact(
            Subject=MACHINE, Kind=facts.BOOTED, Time=_read_boot_time_s(), What="was restarted"
        )

    def note_end(self) -> None:
        """Record a clean engine shutdown. Raises Unavailable. Blocks."""
        self.store.write_marks({_ENGINE: _ENDED})

    def _word_end(self, subject: str) -> str:
        return "was available again" if subject == MEMORY else "has kept running"

    async def _find(self) -> list[ProblemFinding]:
        memory = await self.workers.run(measure_memory)
        return list(filter(None, (self._judge_memory(memory), self._judge_reboot())))

    def _judge_memory(self, memory: MemorySpace) -> ProblemFinding | None:
        """Track low memory, and return a finding once it has persisted long enough."""
        is_open = MEMORY in self.problems
        low_bytes = min(memory.size_bytes / 20, _LOW_BYTES) * (_MARGIN if is_open else 1)
        if memory.available_bytes >= low_bytes:
            self._since_s.pop(MEMORY, None)
            return None
        since_s = self._since_s.setdefault(MEMORY, time.monotonic())
        if not is_open and time.monotonic() - since_s < self.settings.lasting_s:
            return None
        free = f"{format_bytes(memory.available_bytes)} of {format_bytes(memory.size_bytes)}"
        command = "sampan stats --no-stream"
        return ProblemFinding(MEMORY, "was nearly used up", f"{free} were available", command)

    def _judge_reboot(self) -> ProblemFinding | None:
        """Return a finding during the first `calm_s` after an unclean reboot was detected."""
        since_s = self._since_s.get(MACHINE)
        if since_s is None or time.monotonic() - since_s > self.settings.calm_s:
            return None
        age = format_span(time.time() - _read_boot_time_s() - (time.monotonic() - since_s))
        detail = (
            f"it had booted {age} before, without a clean shutdown, as after a power cut or a crash"
        )
        return ProblemFinding(MACHINE, "came back from an outage", detail, "journalctl -b -1 -e")

"""Watch the free space of each file system that a container may write to.

Any of them may be an unresponsive network mount, so each is queried in a thread that can be
abandoned. An unresponsive file system keeps its last measurement, and eventually becomes a problem.
"""

import asyncio
import os
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from msgspec import Struct, field

from sampan.engine.containers.verb import ContainerOperation
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.engine.trash.store import Trash
from sampan.linux.mountinfo import find_mount
from sampan.recorder.facts import Problem, clean
from sampan.recorder.settings import RecorderSettings
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.records import DiskView
from sampan.wire.recorder.wording import format_bytes

DATA_DISK = "the disk"  # the subject of the data root's file system
WATCH = "disks"
_FULL = "was nearly full"
_SILENT = "stopped answering"
_LOW_BYTES = 10 << 30  # or a tenth of a smaller disk
_FEW_INODES = 0.02
_MARGIN = 1.25  # hysteresis: resolving a problem needs this multiple of the threshold
_ANSWER_S = 0.7
_NOT_OURS = (FileNotFoundError, NotADirectoryError, PermissionError)  # missing or inaccessible
_WITHOUT_DATA = frozenset({"devtmpfs", "proc", "sysfs", "cgroup", "cgroup2", "efivarfs"})


class DiskSpace(Struct, frozen=True):
    free_bytes: int
    size_bytes: int
    free_inodes: float  # as a fraction of all inodes

    def is_low(self, spare_bytes: int, margin: float) -> bool:
        """Return whether the disk is nearly full, even if `reclaimable_bytes` more were freed."""
        low_bytes = min(self.size_bytes / 10, _LOW_BYTES)
        return (
            self.free_bytes + spare_bytes < low_bytes * margin
            or self.free_inodes < _FEW_INODES * margin
        )


class _Place(Struct, frozen=True):
    """A path's mount at time `found_s`; `point` is "" if the mount can't store data."""

    point: str
    device: str
    found_s: float


def measure_disk(path: Path | str) -> DiskSpace:
    disk = os.statvfs(path)
    inodes = disk.f_favail / disk.f_files if disk.f_files else 1.0
    return DiskSpace(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize, inodes)


def _find_place(source: str) -> _Place:
    """Return the mount of a writable directory or file. Raises OSError. Blocks."""
    path = Path(source)
    with suppress(*_NOT_OURS):
        disk = os.statvfs(path)
        if disk.f_blocks and not disk.f_flag & os.ST_RDONLY and (path.is_dir() or path.is_file()):
            mount = find_mount(path)
            if mount.fstype not in _WITHOUT_DATA:
                return _Place(mount.point, mount.device, time.monotonic())
    return _Place("", "", time.monotonic())


class DiskWatch(ContainerOperation, kw_only=True):
    settings: RecorderSettings
    trash: Trash
    problems: Mapping[str, Problem]
    _places: dict[str, _Place] = field(default_factory=dict)  # by the mounts' sources
    _disks: dict[str, tuple[str, DiskSpace]] = field(default_factory=dict)  # by subject
    _silent_s: dict[str, float] = field(default_factory=dict)  # by path: unresponsive since

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch(WATCH, self._find, self._word_end)

    def describe(self) -> list[DiskView]:
        """Return the disks as they were last measured, the data root's first."""
        return [
            DiskView(subject, clean(path), space.free_bytes, space.size_bytes)
            for subject, (path, space) in self._disks.items()
        ]

    def _word_end(self, subject: str) -> str:
        """Return the wording for the resolution of a disk's problem."""
        if self.problems[subject].fault.What == _FULL and subject in self._disks:
            return "had free space again"
        is_used = subject in self._disks or subject in map(_name_disk, self._places)
        return "answered again" if is_used else "was no longer used"

    async def _find(self) -> list[ProblemFinding]:
        """Measure all disks, cache the results, and return the full and unresponsive disks."""
        sources = self._list_sources()
        await asyncio.gather(*map(self._locate, sources))
        paths = self._choose_paths(sources)
        spaces = await asyncio.gather(*map(self._measure, paths.values()))
        before = dict(self._disks)
        self._disks.clear()
        for (subject, path), space in zip(paths.items(), spaces, strict=True):
            if space:
                self._disks[subject] = path, space
            elif subject in before:
                self._disks[subject] = before[subject]
        self._drop_needless_silences(sources, set(paths.values()))
        findings = {subject: self._judge(subject) for subject in self._disks}
        findings |= {finding.subject: finding for finding in self._list_silent()}
        return list(filter(None, findings.values()))

    def _drop_needless_silences(self, sources: list[str], measured: set[str]) -> None:
        """Stop tracking unresponsive paths that are unused or whose whole disk is unresponsive."""
        silent = measured & self._silent_s.keys()
        devices = {
            place.device
            for source, place in self._places.items()
            if source in silent or place.point in silent
        }
        for path in self._silent_s.keys() - measured:
            place = self._places.get(path)
            if path not in sources or (place and place.device in devices):
                del self._silent_s[path]

    def _list_sources(self) -> list[str]:
        """Return the data root and writable mount sources; evict other paths from the cache."""
        sources = {str(self.paths.data_root)}
        for container in self.registry.list():
            if container.state.started_ns:
                sources.update(mount.source for mount in container.mounts if mount.rw)
        for source in self._places.keys() - sources:
            del self._places[source]
        return sorted(sources - {""})

    async def _locate(self, source: str) -> None:
        """Cache a source's mount unless the entry is recent; on error mark it unresponsive."""
        place = self._places.get(source)
        if place and time.monotonic() - place.found_s < self.settings.calm_s:
            return
        try:
            self._places[source] = await self.workers.run_with_timeout(
                _ANSWER_S, _find_place, source, key=f"mount of {source}"
            )
        except OSError:  # TimeoutError too
            self._silent_s.setdefault(source, time.monotonic())
        else:
            if source != self._places[source].point:
                self._silent_s.pop(source, None)

    def _choose_paths(self, sources: list[str]) -> dict[str, str]:
        """Return one path for each file system, by its subject."""
        root = str(self.paths.data_root)
        places = [self._places[source] for source in sources if source in self._places]
        devices = {self._places[root].device} if root in self._places else set()
        paths = {DATA_DISK: root}
        for place in sorted(places, key=lambda place: len(place.point)):
            if place.point and place.device not in devices:
                devices.add(place.device)
                paths[_name_disk(place.point)] = place.point
        return paths

    async def _measure(self, path: str) -> DiskSpace | None:
        """Return the disk's space, or None if it is gone or unresponsive; track which."""
        try:
            space = await self.workers.run_with_timeout(
                _ANSWER_S, measure_disk, path, key=f"space of {path}"
            )
        except _NOT_OURS:  # unmounted, and its directory removed
            self._forget(path)
            return None
        except OSError:  # TimeoutError too
            self._silent_s.setdefault(path, time.monotonic())
            return None
        self._silent_s.pop(path, None)
        return space

    def _forget(self, point: str) -> None:
        """Invalidate the cached mount of the sources on this mount point."""
        self._silent_s.pop(point, None)
        for source, place in list(self._places.items()):
            if place.point == point:
                del self._places[source]

    def _judge(self, subject: str) -> ProblemFinding | None:
        """Return a finding if the disk is nearly full, or else None."""
        path, space = self._disks[subject]
        spare_bytes = 0
        command = join_command(["du", "-xh", "--max-depth=2", path])
        if subject == DATA_DISK:
            # the trash is purged automatically
            spare_bytes = sum(self.trash.list_measured().values())
            command = "sampan system df -v"
        if not space.is_low(spare_bytes, _MARGIN if subject in self.problems else 1.0):
            return None
        free = f"{format_bytes(space.free_bytes)} of {format_bytes(space.size_bytes)} were free"
        files = ", but almost no inodes" if space.free_inodes < _FEW_INODES else ""
        return ProblemFinding(subject, _FULL, f"{free} in {path}{files}", command)

    def _list_silent(self) -> list[ProblemFinding]:
        """Return findings for paths that are long unresponsive, or already had a problem."""
        findings = []
        for path, since_s in self._silent_s.items():
            subject = DATA_DISK if path == str(self.paths.data_root) else _name_disk(path)
            if time.monotonic() - since_s >= self.settings.lasting_s:
                findings.append(ProblemFinding(subject, _SILENT, "containers that use it may hang"))
            elif problem := self.problems.get(subject):
                findings.append(problem.carry_on())
        return findings


def _name_disk(path: str) -> str:
    return clean(f"disk {path}")

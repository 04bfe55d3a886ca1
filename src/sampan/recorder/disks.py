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

from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.findings import ProblemFinding, ProblemWatch
from sampan.engine.trash.store import Trash
from sampan.linux.mountinfo import find_mount
from sampan.recorder.facts import Problem, sanitize_line
from sampan.recorder.settings import RecorderSettings
from sampan.wire.recorder.commands import join_command
from sampan.wire.recorder.formatting import format_bytes
from sampan.wire.recorder.records import DiskView

DATA_DISK = "the disk"  # the subject of the data root's file system
WATCH_NAME = "disks"
_NEARLY_FULL_TEXT = "was nearly full"
_UNRESPONSIVE_TEXT = "stopped answering"
_MIN_FREE_BYTES = 10 << 30  # or a tenth of a smaller disk
_MIN_FREE_INODE_RATIO = 0.02
_RECOVERY_FACTOR = 1.25  # hysteresis: resolving a problem needs this multiple of the threshold
_STAT_TIMEOUT_S = 0.7
# Missing or inaccessible.
_INACCESSIBLE_ERRORS = (FileNotFoundError, NotADirectoryError, PermissionError)
_PSEUDO_FILESYSTEMS = frozenset({"devtmpfs", "proc", "sysfs", "cgroup", "cgroup2", "efivarfs"})


class DiskSpace(Struct, frozen=True):
    free_bytes: int
    size_bytes: int
    free_inodes: float  # as a fraction of all inodes

    def is_low(self, reclaimable_bytes: int, margin: float) -> bool:
        """Return whether the disk is nearly full, even if `reclaimable_bytes` more were freed.

        The thresholds, each multiplied by `margin`, are 10 GiB or a tenth of a smaller disk, and 2%
        of the inodes.
        """
        low_bytes = min(self.size_bytes / 10, _MIN_FREE_BYTES)
        return (
            self.free_bytes + reclaimable_bytes < low_bytes * margin
            or self.free_inodes < _MIN_FREE_INODE_RATIO * margin
        )


class _CachedMount(Struct, frozen=True):
    """A path's mount at time `cached_at_s`; `point` is "" if the mount can't store data."""

    point: str
    device: str
    cached_at_s: float


def measure_disk(path: Path | str) -> DiskSpace:
    """Return the space available to unprivileged users; without inodes, all count as free."""
    disk = os.statvfs(path)
    inodes = disk.f_favail / disk.f_files if disk.f_files else 1.0
    return DiskSpace(disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize, inodes)


def _find_writable_mount(source: str) -> _CachedMount:
    """Return the mount of a writable directory or file.

    Raises OSError. Blocks. Its `point` is "" for a missing, inaccessible, read-only or special
    path, or a pseudo file system.
    """
    path = Path(source)
    with suppress(*_INACCESSIBLE_ERRORS):
        disk = os.statvfs(path)
        if disk.f_blocks and not disk.f_flag & os.ST_RDONLY and (path.is_dir() or path.is_file()):
            mount = find_mount(path)
            if mount.fstype not in _PSEUDO_FILESYSTEMS:
                return _CachedMount(mount.mount_point, mount.device, time.monotonic())
    return _CachedMount("", "", time.monotonic())


class DiskWatch(ContainerOperation, kw_only=True):
    settings: RecorderSettings
    trash: Trash
    problems: Mapping[str, Problem]
    _mounts: dict[str, _CachedMount] = field(default_factory=dict)  # by the mounts' sources
    _disks: dict[str, tuple[str, DiskSpace]] = field(default_factory=dict)  # by subject
    # By path: unresponsive since.
    _unresponsive_since_s: dict[str, float] = field(default_factory=dict)

    def make_watch(self) -> ProblemWatch:
        return ProblemWatch(WATCH_NAME, self._find_problems, self._format_resolution)

    def describe(self) -> list[DiskView]:
        """Return the disks as they were last measured, the data root's first."""
        return [
            DiskView(subject, sanitize_line(path), space.free_bytes, space.size_bytes)
            for subject, (path, space) in self._disks.items()
        ]

    def _format_resolution(self, subject: str) -> str:
        """Return "had free space again", "answered again" or "was no longer used" for a disk."""
        if self.problems[subject].failure.What == _NEARLY_FULL_TEXT and subject in self._disks:
            return "had free space again"
        is_used = subject in self._disks or subject in map(_make_disk_subject, self._mounts)
        return "answered again" if is_used else "was no longer used"

    async def _find_problems(self) -> list[ProblemFinding]:
        """Measure all disks, cache the results, and return the full and unresponsive disks."""
        sources = self._list_sources()
        await asyncio.gather(*map(self._cache_mount, sources))
        paths = self._choose_paths(sources)
        spaces = await asyncio.gather(*map(self._measure, paths.values()))
        previous = dict(self._disks)
        self._disks.clear()
        for (subject, path), space in zip(paths.items(), spaces, strict=True):
            if space:
                self._disks[subject] = path, space
            elif subject in previous:
                self._disks[subject] = previous[subject]
        self._prune_unresponsive(sources, set(paths.values()))
        findings = {subject: self._evaluate(subject) for subject in self._disks}
        findings |= {finding.subject: finding for finding in self._list_unresponsive()}
        return list(filter(None, findings.values()))

    def _prune_unresponsive(self, sources: list[str], measured: set[str]) -> None:
        """Stop tracking unresponsive paths that are unused or whose whole disk is unresponsive."""
        unresponsive = measured & self._unresponsive_since_s.keys()
        devices = {
            mount.device
            for source, mount in self._mounts.items()
            if source in unresponsive or mount.point in unresponsive
        }
        for path in self._unresponsive_since_s.keys() - measured:
            mount = self._mounts.get(path)
            if path not in sources or (mount and mount.device in devices):
                del self._unresponsive_since_s[path]

    def _list_sources(self) -> list[str]:
        """Return the data root and the writable mount sources of containers that have ever run.

        Evicts other paths from the cache.
        """
        sources = {str(self.paths.data_root)}
        for container in self.registry.list():
            if container.state.started_ns:
                sources.update(mount.source for mount in container.mounts if mount.rw)
        for source in self._mounts.keys() - sources:
            del self._mounts[source]
        return sorted(sources - {""})

    async def _cache_mount(self, source: str) -> None:
        """Look up and cache a source's mount, unless the entry is newer than `settings.cooldown_s`.

        An error or a timeout marks the source as unresponsive. Success clears that mark, unless the
        source is a mount point.
        """
        mount = self._mounts.get(source)
        if mount and time.monotonic() - mount.cached_at_s < self.settings.cooldown_s:
            return
        try:
            self._mounts[source] = await self.workers.run_with_timeout(
                _STAT_TIMEOUT_S, _find_writable_mount, source, key=f"mount of {source}"
            )
        except OSError:  # TimeoutError too
            self._unresponsive_since_s.setdefault(source, time.monotonic())
        else:
            if source != self._mounts[source].point:
                self._unresponsive_since_s.pop(source, None)

    def _choose_paths(self, sources: list[str]) -> dict[str, str]:
        """Map each file system's subject to its shortest mount point, or to the data root."""
        root = str(self.paths.data_root)
        mounts = [self._mounts[source] for source in sources if source in self._mounts]
        devices = {self._mounts[root].device} if root in self._mounts else set()
        paths = {DATA_DISK: root}
        for mount in sorted(mounts, key=lambda mount: len(mount.point)):
            if mount.point and mount.device not in devices:
                devices.add(mount.device)
                paths[_make_disk_subject(mount.point)] = mount.point
        return paths

    async def _measure(self, path: str) -> DiskSpace | None:
        """Return the disk's space, or None if it is gone or doesn't respond within 0.7 s.

        Marks the path as unresponsive or clears that mark, and drops a gone disk's cached mounts.
        """
        try:
            space = await self.workers.run_with_timeout(
                _STAT_TIMEOUT_S, measure_disk, path, key=f"space of {path}"
            )
        except _INACCESSIBLE_ERRORS:  # unmounted, and its directory removed
            self._forget(path)
            return None
        except OSError:  # TimeoutError too
            self._unresponsive_since_s.setdefault(path, time.monotonic())
            return None
        self._unresponsive_since_s.pop(path, None)
        return space

    def _forget(self, mount_point: str) -> None:
        """Invalidate the cached mount of the sources on this mount point."""
        self._unresponsive_since_s.pop(mount_point, None)
        for source, mount in list(self._mounts.items()):
            if mount.point == mount_point:
                del self._mounts[source]

    def _evaluate(self, subject: str) -> ProblemFinding | None:
        """Return a finding if the disk is nearly full, or else None.

        The trash counts as free on the data disk. An open problem needs 25% more space to resolve.
        """
        path, space = self._disks[subject]
        reclaimable_bytes = 0
        command = join_command(["du", "-xh", "--max-depth=2", path])
        if subject == DATA_DISK:
            # the trash is purged automatically
            reclaimable_bytes = sum(self.trash.list_measured().values())
            command = "sampan system df -v"
        if not space.is_low(
            reclaimable_bytes, _RECOVERY_FACTOR if subject in self.problems else 1.0
        ):
            return None
        free = f"{format_bytes(space.free_bytes)} of {format_bytes(space.size_bytes)} were free"
        inode_note = ", but almost no inodes" if space.free_inodes < _MIN_FREE_INODE_RATIO else ""
        return ProblemFinding(subject, _NEARLY_FULL_TEXT, f"{free} in {path}{inode_note}", command)

    def _list_unresponsive(self) -> list[ProblemFinding]:
        """Return findings for paths that are long unresponsive, or already had a problem."""
        findings = []
        for path, since_s in self._unresponsive_since_s.items():
            subject = DATA_DISK if path == str(self.paths.data_root) else _make_disk_subject(path)
            if time.monotonic() - since_s >= self.settings.failure_threshold_s:
                findings.append(
                    ProblemFinding(subject, _UNRESPONSIVE_TEXT, "containers that use it may hang")
                )
            elif problem := self.problems.get(subject):
                findings.append(problem.to_finding())
        return findings


def _make_disk_subject(path: str) -> str:
    return sanitize_line(f"disk {path}")

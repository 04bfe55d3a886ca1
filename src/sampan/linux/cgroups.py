"""Control groups: v1, v2 and hybrid mode.

A container's group has one path, e.g. `/sampan/<id>`, the same in every hierarchy: v1 has one
hierarchy per controller below /sys/fs/cgroup, and v2 has a single hierarchy. `CgroupLayout` says
what is mounted where; the functions of cgroup_stats.py and the methods here take group paths. The
OCI runtime creates and removes a container's group; this module reads and updates groups, and
cleans up leftover ones.

crun refuses hybrid mode while v2 still has controllers. `mount_missing_controllers` gives each of
them its own v1 hierarchy, as Debian's cgroupfs-mount does. These mounts belong to the host and are
never removed.
"""

import math
import os
import posixpath
import signal
import time
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Self

from msgspec import Struct

from sampan.errors import Internal
from sampan.linux import libc

ROOT = Path("/sys/fs/cgroup")
_V1_DEVICE_FILES = {
    "rbps": "blkio.throttle.read_bps_device",
    "wbps": "blkio.throttle.write_bps_device",
    "riops": "blkio.throttle.read_iops_device",
    "wiops": "blkio.throttle.write_iops_device",
    "weight": "blkio.weight_device",
}
_SWAP_FILES = {"memory.memsw.limit_in_bytes", "memory.swap.max"}
_KILL_TIMEOUT_S = 5
_CPU_PERIOD_US = 100_000  # the kernel's default


class CgroupVersion(StrEnum):
    V1 = "v1"
    HYBRID = "hybrid"
    V2 = "v2"


def join_group(parent: str, name: str) -> str:
    """Return the path of the group `name` below `parent`, which comes from a user.

    `..` is clamped at the hierarchy's root, as in runc: crun appends the path to /sys/fs/cgroup
    unchanged, and would create directories elsewhere on the host.
    """
    return posixpath.normpath("/" + f"{parent}/{name}".lstrip("/"))


class CgroupLimits(Struct, frozen=True, kw_only=True):
    """The limits that `update` changes; None keeps a limit, and -1 removes it.

    Set memory and swap together, and likewise quota and period: v2 stores both in one file, or
    derives one from the other.
    """

    memory_bytes: int | None = None
    memory_swap_bytes: int | None = None  # memory and swap together, as Docker counts
    memory_reservation_bytes: int | None = None
    cpu_shares: int | None = None
    cpu_quota_us: int | None = None
    cpu_period_us: int | None = None
    cpuset_cpus: str | None = None
    cpuset_mems: str | None = None
    cpu_realtime_period_us: int | None = None  # v1 only, like the next field
    cpu_realtime_runtime_us: int | None = None
    pids: int | None = None
    blkio_weight: int | None = None  # 10 to 1000
    devices: tuple["DeviceLimit", ...] = ()


class DeviceLimit(Struct, frozen=True):
    """A limit of one block device. `kind` is rbps, wbps, riops, wiops or weight."""

    kind: str
    major: int
    minor: int
    value: int  # 0 removes the limit


class CgroupLayout(Struct, frozen=True):
    """The mounted hierarchies: version 1's in `controllers`, version 2's in `unified`."""

    version: CgroupVersion
    controllers: dict[str, Path]
    unified: Path | None
    # The group that is mounted at `unified`: a delegated one for a rootless engine.
    unified_root: str = "/"

    @classmethod
    def detect(cls, mountinfo: str | None = None) -> Self:
        """Read the layout from /proc/self/mountinfo, or from the given text.

        Mounts hidden by a later mount at /sys/fs/cgroup are ignored. Without any v1 hierarchy, the
        version is v2, even if nothing is mounted.
        """
        text = Path("/proc/self/mountinfo").read_text() if mountinfo is None else mountinfo
        controllers: dict[str, Path] = {}
        unified: Path | None = None
        unified_root = "/"
        for row in text.splitlines():
            left, _, right = row.partition(" - ")
            kind, _, options = right.split(" ", 2)
            target = Path(left.split(" ")[4])
            if target == ROOT:  # this mount hides the earlier ones
                controllers = {}
                unified = None
            if kind == "cgroup2" and unified is None:
                unified = target
                unified_root = left.split(" ")[3]
            elif kind == "cgroup" and ROOT in target.parents:
                for option in options.split(","):
                    if option not in {"rw", "ro", "xattr", "noprefix", "clone_children"}:
                        controllers.setdefault(option.removeprefix("name="), target)
        if not controllers:
            return cls(CgroupVersion.V2, {}, unified or ROOT, unified_root)
        return cls(
            CgroupVersion.V1 if unified is None else CgroupVersion.HYBRID, controllers, unified
        )

    @property
    def docker_version(self) -> str:
        """The value of CgroupVersion in `docker info`."""
        return "2" if self.version is CgroupVersion.V2 else "1"

    def list_unified_controllers(self) -> tuple[str, ...]:
        """Return the controllers that hybrid mode leaves to version 2."""
        if self.version is not CgroupVersion.HYBRID or self.unified is None:
            return ()
        return tuple((self.unified / "cgroup.controllers").read_text().split())

    def without_hierarchies(self) -> "CgroupLayout":
        """Return the layout of an engine that may write to no group."""
        return CgroupLayout(self.version, {}, None)

    def has_controller(self, controller: str) -> bool:
        """Return whether the controller is enabled at the v2 root, or has a v1 hierarchy."""
        if self.version is CgroupVersion.V2 and self.unified is not None:
            return controller in (self.unified / "cgroup.controllers").read_text().split()
        return controller in self.controllers

    def find_directory(self, group: str, controller: str) -> Path | None:
        """Return the group's directory for a controller (ignored in v2); None if not mounted."""
        base = (
            self.unified if self.version is CgroupVersion.V2 else self.controllers.get(controller)
        )
        return None if base is None else base / group.lstrip("/")

    def list_directories(self, group: str) -> list[Path]:
        """Return the group's directory in every hierarchy, without duplicates."""
        bases = {*self.controllers.values(), *([self.unified] if self.unified else [])}
        return [base / group.lstrip("/") for base in sorted(bases)]

    def list_tracking_directories(self, group: str) -> list[Path]:
        """Return the group's directories in the hierarchies where systemd tracks processes."""
        bases = (self.controllers.get("systemd"), self.unified)
        return [base / group.lstrip("/") for base in bases if base is not None]

    def find_oom_file(self, group: str) -> Path | None:
        """Return a file with an `oom_kill N` row that counts the group's OOM kills."""
        directory = self.find_directory(group, "memory")
        name = "memory.events" if self.version is CgroupVersion.V2 else "memory.oom_control"
        return None if directory is None else directory / name

    def list_pids(self, group: str) -> list[int]:
        """Return the sorted pids in the group and below it; none if the group is missing."""
        pids: set[int] = set()
        # In v1, every container is in this hierarchy.
        directory = self.find_directory(group, "devices")
        for subgroup, _, _ in os.walk(directory) if directory else ():
            with suppress(OSError):
                pids.update(map(int, (Path(subgroup) / "cgroup.procs").read_text().split()))
        return sorted(pids)

    def remove(self, group: str) -> None:
        """Remove the group and its subgroups in every hierarchy. Raises OSError if one is busy."""
        for directory in self.list_directories(group):
            for subgroup, _, _ in os.walk(directory, topdown=False):
                Path(subgroup).rmdir()

    def kill_and_remove(self, group: str) -> None:
        """Kill the group's processes and remove it.

        Blocks for up to `_KILL_TIMEOUT_S`. Raises OSError if the group remains busy.
        """
        deadline = time.monotonic() + _KILL_TIMEOUT_S
        while (pids := self.list_pids(group)) and time.monotonic() < deadline:
            for pid in filter(None, pids):  # 0 is a process of another pid namespace
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(0.01)
        self.remove(group)

    def update(self, group: str, limits: CgroupLimits) -> None:
        """Write new limits to an existing group.

        The I/O weight goes to `io.bfq.weight` if that exists. Missing swap settings are skipped.
        Raises Internal if another setting is missing, or one is rejected; earlier writes are not
        reverted.
        """
        render_settings = (
            render_v2_settings if self.version is CgroupVersion.V2 else render_v1_settings
        )
        settings = render_settings(limits)
        if "io.weight" in settings and self._find_setting(group, "io.bfq.weight"):
            del settings["io.weight"]  # BFQ's weight takes effect, and has its own range
            settings["io.bfq.weight"] = str(limits.blkio_weight)
        if "memory.memsw.limit_in_bytes" in settings and self._is_swap_growing(group, limits):
            order = ["memory.memsw.limit_in_bytes", "memory.limit_in_bytes"]
            settings = {key: settings[key] for key in [*order, *settings] if key in settings}
        devices = map(self._render_device_limit, limits.devices)
        for name, value in (*settings.items(), *devices):
            if file := self._find_setting(group, name):
                _write(file, value)
            elif name not in _SWAP_FILES:  # without swap accounting, limit only memory, as at start
                raise Internal(f"this kernel has no cgroup setting {name}")

    def _find_setting(self, group: str, name: str) -> Path | None:
        """Return the path of the group's file `name`, like `memory.max`, or None."""
        directory = self.find_directory(group, name.partition(".")[0])
        return directory / name if directory is not None and (directory / name).exists() else None

    def _render_device_limit(self, limit: DeviceLimit) -> tuple[str, str]:
        """Return the file name and the line that set one device's limit."""
        device = f"{limit.major}:{limit.minor}"
        weight = limit.value or "default"
        if self.version is not CgroupVersion.V2:
            value = weight if limit.kind == "weight" else limit.value
            return _V1_DEVICE_FILES[limit.kind], f"{device} {value}"
        if limit.kind == "weight":
            return "io.bfq.weight", f"{device} {weight}"
        return "io.max", f"{device} {limit.kind}={limit.value or 'max'}"

    def _is_swap_growing(self, group: str, limits: CgroupLimits) -> bool:
        """Return whether the limit of memory plus swap grows, and so must be written first."""
        swap = self._find_setting(group, "memory.memsw.limit_in_bytes")
        if limits.memory_swap_bytes is None or swap is None:
            return False
        current = int(swap.read_text())
        return limits.memory_swap_bytes == -1 or limits.memory_swap_bytes > current


def _write(setting: Path, value: str) -> None:
    """Write a cgroup setting. Raises Internal if the kernel rejects it."""
    try:
        setting.write_text(value)
    except OSError as error:
        reason = os.strerror(error.errno or 0).lower()
        raise Internal(f"writing {value} to {setting.name}: {reason}") from error


def render_v1_settings(limits: CgroupLimits) -> dict[str, str]:
    """Return the values to write by cgroup v1 file name, in write order.

    Unset limits and per-device limits are omitted.
    """
    pairs = {
        "memory.limit_in_bytes": limits.memory_bytes,
        "memory.memsw.limit_in_bytes": limits.memory_swap_bytes,
        "memory.soft_limit_in_bytes": limits.memory_reservation_bytes,
        "cpu.shares": limits.cpu_shares,
        "cpu.cfs_period_us": limits.cpu_period_us,
        "cpu.cfs_quota_us": limits.cpu_quota_us,
        "cpu.rt_period_us": limits.cpu_realtime_period_us,
        "cpu.rt_runtime_us": limits.cpu_realtime_runtime_us,
        "cpuset.cpus": limits.cpuset_cpus,
        "cpuset.mems": limits.cpuset_mems,
        "pids.max": "max" if limits.pids == -1 else limits.pids,
        "blkio.weight": limits.blkio_weight,
    }
    return {name: str(value) for name, value in pairs.items() if value is not None}


def render_v2_settings(limits: CgroupLimits) -> dict[str, str]:
    """Return the values to write by cgroup v2 file name; negative limits become "max".

    Swap excludes memory, and CPU shares and the I/O weight are rescaled. Real-time and per-device
    limits are omitted.
    """
    settings: dict[str, str] = {}

    def set_limit(name: str, value: int | None) -> None:
        if value is not None:
            settings[name] = "max" if value < 0 else str(value)

    set_limit("memory.max", limits.memory_bytes)
    swap = limits.memory_swap_bytes
    if swap is not None and swap >= 0:  # version 2 counts swap alone
        swap = max(0, swap - max(0, limits.memory_bytes or 0))
    set_limit("memory.swap.max", swap)
    set_limit("memory.low", limits.memory_reservation_bytes)
    if limits.cpu_shares:
        settings["cpu.weight"] = str(convert_cpu_shares(limits.cpu_shares))
    if limits.cpu_quota_us is not None or limits.cpu_period_us is not None:
        quota = limits.cpu_quota_us or -1
        text = "max" if quota < 0 else str(quota)
        settings["cpu.max"] = f"{text} {limits.cpu_period_us or _CPU_PERIOD_US}"
    if limits.cpuset_cpus is not None:
        settings["cpuset.cpus"] = limits.cpuset_cpus
    if limits.cpuset_mems is not None:
        settings["cpuset.mems"] = limits.cpuset_mems
    set_limit("pids.max", limits.pids)
    if limits.blkio_weight:
        # from 10..1000 to 1..10000, as the OCI runtimes do
        settings["io.weight"] = str(1 + (limits.blkio_weight - 10) * 9999 // 990)
    return settings


def convert_cpu_shares(shares: int) -> int:
    """Convert cpu.shares (2..262144) to cpu.weight (1..10000); the default 1024 maps to 100.

    The formula of runc 1.3.2 and crun 1.23; until then both put 1024 at 39.
    """
    if shares <= 2:
        return 1
    if shares >= 262144:
        return 10000
    exponent = math.log2(shares)
    return math.ceil(10 ** ((exponent**2 + 125 * exponent) / 612 - 7 / 34))


def find_own_procs_file(layout: CgroupLayout) -> Path | None:
    """Return `cgroup.procs` of a group that this process is in; None if none is visible."""
    for row in Path("/proc/self/cgroup").read_text().splitlines():
        _, names, group = row.split(":", 2)
        if names and layout.version is CgroupVersion.V2:  # a v1 hierarchy hidden by the v2 mount
            continue
        for controller in names.split(","):
            directory = layout.find_directory(
                group.removeprefix(layout.unified_root), controller.removeprefix("name=")
            )
            if directory is not None and (directory / "cgroup.procs").exists():
                return directory / "cgroup.procs"
    return None


def mount_missing_controllers(layout: CgroupLayout) -> tuple[CgroupLayout, tuple[str, ...]]:
    """Give controllers that hybrid mode leaves to version 2 their own version 1 hierarchy.

    Returns the new layout and the controllers that couldn't be moved (in use, or not permitted);
    crun can't run then.
    """
    missing = layout.list_unified_controllers()
    if not missing:
        return layout, ()
    for controller in missing:
        target = ROOT / controller
        with suppress(OSError):
            target.mkdir(exist_ok=True)
            flags = libc.MS_NOSUID | libc.MS_NODEV | libc.MS_NOEXEC
            libc.mount("cgroup", target, "cgroup", flags, controller)
    detected = CgroupLayout.detect()
    return detected, detected.list_unified_controllers()

"""Detect the resource limits that this host does not support, and discard them.

As with dockerd, a container starts without such a limit, and gets a warning. Support is detected
once at daemon startup: from the root cgroups' files on v1, and from the controllers on v2, whose
root cgroup has no limit files. Some controllers are disabled on purpose, such as memory on a
Raspberry Pi.
"""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TypeVar

import msgspec

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.wire.containers import Resources

R = TypeVar("R", bound=Resources)

_V1_FILES: Mapping[str, str] = {  # field of Resources: a setting that it needs
    "Memory": "memory.limit_in_bytes",
    "MemorySwap": "memory.memsw.limit_in_bytes",
    "MemoryReservation": "memory.soft_limit_in_bytes",
    "MemorySwappiness": "memory.swappiness",
    "OomKillDisable": "memory.oom_control",
    "CpuShares": "cpu.shares",
    "CpuPeriod": "cpu.cfs_quota_us",
    "CpuQuota": "cpu.cfs_quota_us",
    "CpuRealtimePeriod": "cpu.rt_period_us",
    "CpuRealtimeRuntime": "cpu.rt_runtime_us",
    "CpusetCpus": "cpuset.cpus",
    "CpusetMems": "cpuset.mems",
    "PidsLimit": "pids",
    "BlkioWeight": "blkio.weight",
    "BlkioWeightDevice": "blkio.weight_device",
    "BlkioDeviceReadBps": "blkio.throttle.read_bps_device",
    "BlkioDeviceWriteBps": "blkio.throttle.write_bps_device",
    "BlkioDeviceReadIOps": "blkio.throttle.read_iops_device",
    "BlkioDeviceWriteIOps": "blkio.throttle.write_iops_device",
}
_NEVER_ON_V2 = ("MemorySwappiness", "OomKillDisable", "CpuRealtimePeriod", "CpuRealtimeRuntime")
_OR_CGROUP = "or the cgroup is not mounted."
_REALTIME = "Your kernel does not support CPU real-time scheduler. Real-time limits discarded."
_CFS = "Your kernel does not support CPU CFS scheduler. CPU period/quota discarded."
_CPUSET = f"Your kernel does not support cpuset {_OR_CGROUP} Cpuset discarded."
_WARNINGS: Mapping[str, str] = {
    "Memory": f"Your kernel does not support memory limit capabilities {_OR_CGROUP} Limitation "
    "discarded.",
    "MemorySwap": f"Your kernel does not support swap limit capabilities {_OR_CGROUP} Memory "
    "limited without swap.",
    "MemoryReservation": f"Your kernel does not support memory soft limit capabilities "
    f"{_OR_CGROUP} Limitation discarded.",
    "MemorySwappiness": f"Your kernel does not support memory swappiness capabilities {_OR_CGROUP} "
    "Memory swappiness discarded.",
    "OomKillDisable": "Your kernel does not support OomKillDisable. OomKillDisable discarded.",
    "CpuShares": f"Your kernel does not support CPU shares {_OR_CGROUP} Shares discarded.",
    "CpuPeriod": _CFS,
    "CpuQuota": _CFS,
    "CpuRealtimePeriod": _REALTIME,
    "CpuRealtimeRuntime": _REALTIME,
    "CpusetCpus": _CPUSET,
    "CpusetMems": _CPUSET,
    "PidsLimit": f"Your kernel does not support PIDs limit capabilities {_OR_CGROUP} PIDs limit "
    "discarded.",
    "BlkioWeight": f"Your kernel does not support Block I/O weight {_OR_CGROUP} Weight discarded.",
    "BlkioWeightDevice": f"Your kernel does not support Block I/O weight_device {_OR_CGROUP} "
    "Weight-device discarded.",
    **{
        f"BlkioDevice{name}": f"Your kernel does not support {unit} Block {what} limit "
        f"{_OR_CGROUP} Block I/O {unit} {way} limit discarded."
        for name, unit, what, way in (
            ("ReadBps", "BPS", "I/O read", "read"),
            ("WriteBps", "BPS", "I/O write", "write"),
            ("ReadIOps", "IOPS", "read", "read"),
            ("WriteIOps", "IOPS", "write", "write"),
        )
    },
}
_FEATURES: Mapping[str, str] = {  # as `docker info` names them
    "Memory": "memory limit",
    "MemorySwap": "swap limit",
    "CpuQuota": "cpu cfs quota",
    "CpuPeriod": "cpu cfs period",
    "CpuShares": "cpu shares",
    "CpusetCpus": "cpuset",
    "PidsLimit": "pids limit",
    "BlkioDeviceReadBps": "block I/O limit",
}


def list_lacks(unsupported: Collection[str]) -> list[str]:
    """Return dockerd's `info` warnings for the unsupported limits."""
    return [
        f"WARNING: No {text} support" for name, text in _FEATURES.items() if name in unsupported
    ]


def discard(wanted: R, unsupported: Collection[str]) -> tuple[R, list[str]]:
    """Return the limits without the unsupported ones, and dockerd's warnings for those. Pure."""
    neutral = Resources()
    gone = [name for name in _V1_FILES if name in unsupported and getattr(wanted, name)]
    if not gone:
        return wanted, []
    told = [name for name in gone if getattr(wanted, name) != -1]  # -1 asks for no limit
    if "Memory" in gone and "MemorySwap" in told:
        told.remove("MemorySwap")
    left = msgspec.structs.replace(wanted, **{name: getattr(neutral, name) for name in gone})
    return left, list(dict.fromkeys(_WARNINGS[name] for name in told))


def find_unsupported(layout: CgroupLayout, blocks: Path = Path("/sys/block")) -> frozenset[str]:
    """Return the fields of Resources that can't have an effect on this host."""
    if layout.version is CgroupVersion.V2:
        return _find_unsupported_on_v2(layout, blocks)
    return frozenset(name for name, file in _V1_FILES.items() if not _has_v1(layout, file))


def _has_v1(layout: CgroupLayout, file: str) -> bool:
    """Return whether version 1 has the setting; a name without a dot means a whole controller."""
    controller, dot, _ = file.partition(".")
    folder = layout.find_directory("/", controller)
    return folder is not None and (not dot or (folder / file).exists())


def _find_unsupported_on_v2(layout: CgroupLayout, blocks: Path) -> frozenset[str]:
    """Return the fields unsupported on cgroup v2; I/O weights need bfq or the cost model."""
    unsupported = {name for name, file in _V1_FILES.items() if not _has_v2(layout, file)}
    unsupported.update(_NEVER_ON_V2)
    if not any("bfq" in path.read_text() for path in blocks.glob("*/queue/scheduler")):
        unsupported.add("BlkioWeightDevice")
        root = layout.find_directory("/", "io")
        if root is None or not (root / "io.cost.qos").exists():
            unsupported.add("BlkioWeight")
    return frozenset(unsupported)


def _has_v2(layout: CgroupLayout, file: str) -> bool:
    """Return whether cgroup v2 has the controller that the v1 setting `file` belongs to."""
    controller = file.partition(".")[0]
    return layout.has_controller("io" if controller == "blkio" else controller)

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
_V1_ONLY_FIELDS = ("MemorySwappiness", "OomKillDisable", "CpuRealtimePeriod", "CpuRealtimeRuntime")
_OR_CGROUP_SUFFIX = "or the cgroup is not mounted."
_REALTIME_WARNING = (
    "Your kernel does not support CPU real-time scheduler. Real-time limits discarded."
)
_CFS_WARNING = "Your kernel does not support CPU CFS scheduler. CPU period/quota discarded."
_CPUSET_WARNING = f"Your kernel does not support cpuset {_OR_CGROUP_SUFFIX} Cpuset discarded."
_WARNINGS: Mapping[str, str] = {
    "Memory": f"Your kernel does not support memory limit capabilities {_OR_CGROUP_SUFFIX} "
    "Limitation discarded.",
    "MemorySwap": f"Your kernel does not support swap limit capabilities {_OR_CGROUP_SUFFIX} "
    "Memory limited without swap.",
    "MemoryReservation": f"Your kernel does not support memory soft limit capabilities "
    f"{_OR_CGROUP_SUFFIX} Limitation discarded.",
    "MemorySwappiness": f"Your kernel does not support memory swappiness capabilities "
    f"{_OR_CGROUP_SUFFIX} Memory swappiness discarded.",
    "OomKillDisable": "Your kernel does not support OomKillDisable. OomKillDisable discarded.",
    "CpuShares": f"Your kernel does not support CPU shares {_OR_CGROUP_SUFFIX} Shares discarded.",
    "CpuPeriod": _CFS_WARNING,
    "CpuQuota": _CFS_WARNING,
    "CpuRealtimePeriod": _REALTIME_WARNING,
    "CpuRealtimeRuntime": _REALTIME_WARNING,
    "CpusetCpus": _CPUSET_WARNING,
    "CpusetMems": _CPUSET_WARNING,
    "PidsLimit": f"Your kernel does not support PIDs limit capabilities {_OR_CGROUP_SUFFIX} "
    "PIDs limit discarded.",
    "BlkioWeight": f"Your kernel does not support Block I/O weight {_OR_CGROUP_SUFFIX} "
    "Weight discarded.",
    "BlkioWeightDevice": f"Your kernel does not support Block I/O weight_device "
    f"{_OR_CGROUP_SUFFIX} Weight-device discarded.",
    **{
        f"BlkioDevice{name}": f"Your kernel does not support {unit} Block {what} limit "
        f"{_OR_CGROUP_SUFFIX} Block I/O {unit} {way} limit discarded."
        for name, unit, what, way in (
            ("ReadBps", "BPS", "I/O read", "read"),
            ("WriteBps", "BPS", "I/O write", "write"),
            ("ReadIOps", "IOPS", "read", "read"),
            ("WriteIOps", "IOPS", "write", "write"),
        )
    },
}
_FEATURE_NAMES: Mapping[str, str] = {  # as `docker info` names them
    "Memory": "memory limit",
    "MemorySwap": "swap limit",
    "CpuQuota": "cpu cfs quota",
    "CpuPeriod": "cpu cfs period",
    "CpuShares": "cpu shares",
    "CpusetCpus": "cpuset",
    "PidsLimit": "pids limit",
    "BlkioDeviceReadBps": "block I/O limit",
}


def list_info_warnings(unsupported: Collection[str]) -> list[str]:
    """Return dockerd's `info` warnings for the unsupported limits."""
    return [
        f"WARNING: No {text} support"
        for name, text in _FEATURE_NAMES.items()
        if name in unsupported
    ]


def discard_unsupported(resources: R, unsupported: Collection[str]) -> tuple[R, list[str]]:
    """Return the limits without the unsupported ones, and dockerd's warnings for those.

    Pure. There is no warning for a value of -1 (unlimited), or for swap if the memory limit is
    discarded too.
    """
    defaults = Resources()
    discarded = [name for name in _V1_FILES if name in unsupported and getattr(resources, name)]
    if not discarded:
        return resources, []
    # -1 asks for no limit.
    reported = [name for name in discarded if getattr(resources, name) != -1]
    if "Memory" in discarded and "MemorySwap" in reported:
        reported.remove("MemorySwap")
    remaining = msgspec.structs.replace(
        resources, **{name: getattr(defaults, name) for name in discarded}
    )
    return remaining, list(dict.fromkeys(_WARNINGS[name] for name in reported))


def find_unsupported(
    layout: CgroupLayout, sys_block_dir: Path = Path("/sys/block")
) -> frozenset[str]:
    """Return the fields of Resources that can't have an effect on this host."""
    if layout.version is CgroupVersion.V2:
        return _find_unsupported_on_v2(layout, sys_block_dir)
    return frozenset(name for name, file in _V1_FILES.items() if not _has_v1_setting(layout, file))


def _has_v1_setting(layout: CgroupLayout, file: str) -> bool:
    """Return whether version 1 has the setting; a name without a dot means a whole controller."""
    controller, dot, _ = file.partition(".")
    directory = layout.find_directory("/", controller)
    return directory is not None and (not dot or (directory / file).exists())


def _find_unsupported_on_v2(layout: CgroupLayout, sys_block_dir: Path) -> frozenset[str]:
    """Return the fields unsupported on cgroup v2; I/O weights need bfq or the cost model."""
    unsupported = {name for name, file in _V1_FILES.items() if not _has_v2_controller(layout, file)}
    unsupported.update(_V1_ONLY_FIELDS)
    if not any("bfq" in path.read_text() for path in sys_block_dir.glob("*/queue/scheduler")):
        unsupported.add("BlkioWeightDevice")
        root = layout.find_directory("/", "io")
        if root is None or not (root / "io.cost.qos").exists():
            unsupported.add("BlkioWeight")
    return frozenset(unsupported)


def _has_v2_controller(layout: CgroupLayout, file: str) -> bool:
    """Return whether cgroup v2 has the controller that the v1 setting `file` belongs to."""
    controller = file.partition(".")[0]
    return layout.has_controller("io" if controller == "blkio" else controller)

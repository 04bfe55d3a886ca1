"""Convert a container's limits to systemd scope properties. Pure.

systemd rewrites a scope's cgroup from its properties, for example on `daemon-reload`, and resets
unknown limits to unlimited or to the host's unit defaults. It is therefore given all limits, both
at the start (by the OCI runtime, through annotations) and on each update. systemd leaves per-device
limits unchanged.
"""

from collections.abc import Mapping
from typing import Any

from sampan.linux.cgroups import CgroupLimits, render_v2_settings

INFINITY = (1 << 64) - 1
_NUMERIC_PROPERTIES = {  # org.freedesktop.systemd1(5)
    "memory.max": "MemoryMax",
    "memory.swap.max": "MemorySwapMax",
    "memory.low": "MemoryLow",
    "cpu.weight": "CPUWeight",
    "pids.max": "TasksMax",
    "io.weight": "IOWeight",
}
_CPUSET_PROPERTIES = {"cpuset.cpus": "AllowedCPUs", "cpuset.mems": "AllowedMemoryNodes"}
_QUOTA_STEP_US = 10_000  # systemd counts CPU time in hundredths of a second


def list_properties(limits: CgroupLimits) -> dict[str, int | bytes]:
    """Return the limits as systemd properties: numbers, and bit masks for cpusets."""
    properties: dict[str, int | bytes] = {}
    for name, text in render_v2_settings(limits).items():
        if name == "cpu.max":
            quota, period = text.split()
            properties["CPUQuotaPerSecUSec"] = _compute_quota_per_second_us(quota, int(period))
            properties["CPUQuotaPeriodUSec"] = int(period)
        elif name in _CPUSET_PROPERTIES:
            properties[_CPUSET_PROPERTIES[name]] = _encode_cpuset(text)
        else:
            properties[_NUMERIC_PROPERTIES[name]] = INFINITY if text == "max" else int(text)
    return properties


def build_scope_annotations(resources: Mapping[str, Any]) -> dict[str, str]:
    """Return annotations that make crun and runc pass the limits, except cpusets, to systemd.

    `resources` is the OCI `linux.resources` object; a missing PID limit becomes unlimited.
    """
    memory = resources.get("memory", {})
    cpu = resources.get("cpu", {})
    limits = CgroupLimits(
        memory_bytes=memory.get("limit"),
        memory_swap_bytes=memory.get("swap"),
        memory_reservation_bytes=memory.get("reservation"),
        cpu_shares=cpu.get("shares"),
        cpu_quota_us=cpu.get("quota"),
        cpu_period_us=cpu.get("period"),
        pids=resources.get("pids", {}).get("limit", -1),
        blkio_weight=resources.get("blockIO", {}).get("weight"),
    )
    properties = list_properties(limits).items()
    return {f"org.systemd.property.{name}": f"uint64 {value!r}" for name, value in properties}


def _compute_quota_per_second_us(quota: str, period_us: int) -> int:
    """Convert a quota to microseconds per second, rounded up to 10 ms; "max" is `INFINITY`."""
    if quota == "max":
        return INFINITY
    quota_us = int(quota) * 1_000_000 // period_us
    return -(-quota_us // _QUOTA_STEP_US) * _QUOTA_STEP_US


def _encode_cpuset(text: str) -> bytes:
    """Encode a list like "0-2,5" as a bit mask, the lowest byte first.

    Raises ValueError if the list is empty or malformed.
    """
    bits = 0
    for part in text.split(","):
        first, _, last = part.partition("-")
        for number in range(int(first), int(last or first) + 1):
            bits |= 1 << number
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")

"""Resource limits: defaults, validation with dockerd's messages, and clamping. Pure.

`fill_defaults` adds the values that Docker derives, such as swap being twice the memory.
`check_host_settings` rejects invalid limits and returns warnings. `build_resources` creates the OCI
object.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from sampan.errors import InvalidArgument
from sampan.runtime.spec.facts import CAPABILITIES, RLIMITS, HostLimits
from sampan.runtime.spec.supported_limits import discard
from sampan.wire.containers import HostSettings, Resources, Ulimit

MIN_MEMORY_BYTES = 6 << 20
CPU_PERIOD_US = 100_000
_CPU_LIST = re.compile(r"\d+(-\d+)?(,\d+(-\d+)?)*")
_DEVICE_RULE = re.compile(r"([acb]) ([0-9]+|\*):([0-9]+|\*) ([rwm]{1,3})")
_DEVICE_MODE = re.compile(r"[rwm]{1,3}")

_MOST_SHARES = 1 << 18  # cgroup v1 clamps to this; on v2, crun before 1.23 fails above it
_DELEGATED = "run.oci.delegate-cgroup"  # crun(1): creates this cgroup path unchecked


def fill_defaults(host: HostSettings) -> HostSettings:
    """Return the settings with Docker's values for the limits that the client left unset."""
    changes: dict[str, Any] = {}
    if host.Memory > 0 and host.MemorySwap == 0:
        changes["MemorySwap"] = host.Memory * 2
    if host.PidsLimit is not None and host.PidsLimit <= 0:
        changes["PidsLimit"] = None
    return msgspec.structs.replace(host, **changes) if changes else host


def check(host: HostSettings, facts: HostLimits) -> list[str]:
    """Check a container's host settings and return warnings. Raises InvalidArgument."""
    warnings = check_resources(host, facts)
    choose_capabilities(host, facts)
    for rule in host.DeviceCgroupRules or ():
        if not _DEVICE_RULE.fullmatch(rule):
            raise InvalidArgument(f"invalid device cgroup rule format: '{rule}'")
    for device in host.Devices or ():
        if device.CgroupPermissions and not _DEVICE_MODE.fullmatch(device.CgroupPermissions):
            raise InvalidArgument(f"invalid device mode: {device.CgroupPermissions}")
    if ".." in (host.Annotations or {}).get(_DELEGATED, "").split("/"):
        raise InvalidArgument(f"invalid annotation {_DELEGATED}: must be below the container's own")
    if host.ShmSize < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if host.OomKillDisable and not host.Memory and "OomKillDisable" not in facts.unsupported:
        warnings.append(
            "OOM killer is disabled for the container, but no memory limit is set, this can "
            "result in the system running out of resources."
        )
    return warnings


def check_resources(wanted: Resources, facts: HostLimits) -> list[str]:
    """Check the limits that `update` can change; return warnings for unsupported ones.

    Raises InvalidArgument for an invalid limit.
    """
    wanted, warnings = discard(wanted, facts.unsupported)
    _check_memory(wanted)
    _check_cpu(wanted, facts)
    _check_cpuset("cpus", "CPUs", wanted.CpusetCpus, facts.cpus)
    _check_cpuset("mems", "memory nodes", wanted.CpusetMems, facts.memory_nodes)
    if wanted.BlkioWeight and not 10 <= wanted.BlkioWeight <= 1000:
        raise InvalidArgument("Range of blkio weight is from 10 to 1000")
    for limit in wanted.Ulimits or ():
        _check_ulimit(limit)
        if (lowered := _lower(limit, facts)) != limit:
            warnings.append(
                f"The engine does not have CAP_SYS_RESOURCE: ulimit {limit.Name} is lowered from "
                f"{limit.Soft}:{limit.Hard} to {lowered.Soft}:{lowered.Hard}."
            )
    return [*warnings, *_check_windows(wanted)]


def _check_windows(wanted: Resources) -> Iterator[str]:
    """Refuse the limits that only Windows has, or yield warnings for them."""
    if wanted.IOMaximumBandwidth or wanted.IOMaximumIOps:
        raise InvalidArgument(
            "Invalid QoS settings: linux does not support Maximum IO Bandwidth or Maximum IO IOps"
        )
    if wanted.CpuPercent:
        yield "linux does not support CPU percent. Percent discarded."
    if wanted.CpuCount:
        yield "linux does not support CPU count. Count discarded."


def _check_memory(wanted: Resources) -> None:
    memory = wanted.Memory
    swap = wanted.MemorySwap
    if memory < 0 or 0 < memory < MIN_MEMORY_BYTES:
        raise InvalidArgument("Minimum memory limit allowed is 6MB")
    if swap > 0 and not memory:
        raise InvalidArgument(
            "You should always set the Memory limit when using Memoryswap limit, see usage"
        )
    if memory and 0 < swap < memory:
        raise InvalidArgument(
            "Minimum memoryswap limit should be larger than memory limit, see usage"
        )
    if wanted.MemorySwappiness is not None and not -1 <= wanted.MemorySwappiness <= 100:
        raise InvalidArgument(
            f"Invalid value: {wanted.MemorySwappiness}, valid memory swappiness range is 0-100"
        )
    reservation = wanted.MemoryReservation
    if reservation < 0 or 0 < reservation < MIN_MEMORY_BYTES:
        raise InvalidArgument("Minimum memory reservation allowed is 6MB")
    if memory and reservation > memory:
        raise InvalidArgument(
            "Minimum memory limit can not be less than memory reservation limit, see usage"
        )


def _check_cpu(wanted: Resources, facts: HostLimits) -> None:
    if wanted.NanoCpus and wanted.CpuPeriod:
        raise InvalidArgument("Conflicting options: Nano CPUs and CPU Period cannot both be set")
    if wanted.NanoCpus and wanted.CpuQuota:
        raise InvalidArgument("Conflicting options: Nano CPUs and CPU Quota cannot both be set")
    if wanted.NanoCpus and "CpuQuota" in facts.unsupported:
        raise InvalidArgument(
            "NanoCPUs can not be set, as your kernel does not support CPU CFS scheduler or the "
            "cgroup is not mounted"
        )
    count = facts.cpu_count
    if wanted.NanoCpus < 0 or wanted.NanoCpus > count * 1_000_000_000:
        raise InvalidArgument(
            f"Range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available"
        )
    if wanted.CpuShares < 0:
        raise InvalidArgument(
            f"invalid CPU shares ({wanted.CpuShares}): value must be a positive integer"
        )
    if wanted.CpuPeriod and not 1000 <= wanted.CpuPeriod <= 1_000_000:
        raise InvalidArgument(
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)"
        )
    if 0 < wanted.CpuQuota < 1000:
        raise InvalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")


def _check_cpuset(name: str, what: str, asked: str, available: str) -> None:
    """Raise InvalidArgument unless `requested`, like "0-2,7", is a subset of `available`."""
    if not asked:
        return
    ranges = _parse_ranges(asked)
    if not ranges:
        raise InvalidArgument(f"Invalid value {asked} for cpuset {name}: invalid format: {asked}")
    there = {number for span in _parse_ranges(available) for number in span}
    if any(span[-1] > max(there, default=0) or not there.issuperset(span) for span in ranges):
        raise InvalidArgument(
            f"Requested {what} are not available - requested {asked}, available: {available}"
        )


def _parse_ranges(text: str) -> list[range]:
    """Parse a list like "0-2,7"; return [] if it is malformed or has a descending range."""
    if not _CPU_LIST.fullmatch(text):
        return []
    ends = [part.partition("-") for part in text.split(",")]
    ranges = [range(int(low), int(high or low) + 1) for low, _, high in ends]
    return ranges if all(ranges) else []


def _check_ulimit(limit: Ulimit) -> None:
    if limit.Name not in RLIMITS:
        raise InvalidArgument(f"invalid ulimit type: {limit.Name}")
    if limit.Hard != -1 and (limit.Soft > limit.Hard or limit.Soft == -1):
        raise InvalidArgument(
            f"ulimit soft limit must be less than or equal to hard limit: "
            f"{limit.Soft} > {limit.Hard}"
        )


def choose_capabilities(
    host: HostSettings, facts: HostLimits, default: Iterable[str] = ()
) -> list[str]:
    """Return the container's capabilities in the kernel's order. Raises InvalidArgument."""
    added = _check_known(host.CapAdd or (), "CapAdd")
    dropped = _check_known(host.CapDrop or (), "CapDrop")
    if host.Privileged:
        wanted = set(facts.capabilities)
    else:
        kept = () if "ALL" in dropped else default
        base = set(CAPABILITIES if "ALL" in added else kept)
        wanted = (base - dropped) | (added - {"ALL"})
    return [name for name in CAPABILITIES if name in wanted and name in facts.capabilities]


def _check_known(names: Iterable[str], field: str) -> set[str]:
    """Normalize capabilities to `CAP_` names or ALL.

    Raises InvalidArgument, naming `field`, for an unknown capability.
    """
    known_names = set()
    for name in names:
        upper = name.upper()
        full = upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"
        if full != "ALL" and full not in CAPABILITIES:
            raise InvalidArgument(f'invalid {field}: unknown capability: "{full}"')
        known_names.add(full)
    return known_names


def list_default_ulimits(defaults: Mapping[str, Any], facts: HostLimits) -> Iterator[Ulimit]:
    """Yield the ulimits of every container, with open files capped at fs.nr_open."""
    for limit in defaults["ulimits"]:
        most = facts.most_open_files if limit["Name"] == "nofile" else limit["Hard"]
        soft = min(limit["Soft"], most)
        hard = min(limit["Hard"], most)
        yield Ulimit(Name=limit["Name"], Soft=soft, Hard=hard)


def build_rlimits(limits: Iterable[Ulimit], facts: HostLimits) -> list[dict[str, Any]]:
    """Return the limits in OCI's form, clamped to what the daemon may set."""
    return [
        {
            "type": RLIMITS[limit.Name],
            "soft": _make_unsigned(limit.Soft),
            "hard": _make_unsigned(limit.Hard),
        }
        for limit in (_lower(limit, facts) for limit in limits)
    ]


def _lower(limit: Ulimit, facts: HostLimits) -> Ulimit:
    """Lower a limit to the daemon's own, which can't be raised without CAP_SYS_RESOURCE."""
    own = facts.hard_limits.get(RLIMITS[limit.Name], -1)
    if facts.can_raise_limits or own == -1:
        return limit
    hard = own if limit.Hard == -1 else min(limit.Hard, own)
    return Ulimit(
        Name=limit.Name, Soft=hard if limit.Soft == -1 else min(limit.Soft, hard), Hard=hard
    )


def _make_unsigned(value: int) -> int:
    """Return the resource limit, with RLIM_INFINITY in place of a negative value."""
    return value if value >= 0 else 2**64 - 1  # RLIM_INFINITY


def choose_oom_score_adj(host: HostSettings, facts: HostLimits) -> int:
    """Return the requested value, but without CAP_SYS_RESOURCE none below the daemon's own."""
    if facts.can_raise_limits:
        return host.OomScoreAdj
    return max(host.OomScoreAdj, facts.oom_score_adj)


def build_resources(host: Resources, facts: HostLimits) -> dict[str, Any]:
    """Return OCI's `linux.resources`, without devices and without unsupported limits."""
    host, _ = discard(host, facts.unsupported)
    parts = {
        "memory": _drop_none(
            limit=host.Memory or None,
            reservation=host.MemoryReservation or None,
            swap=host.MemorySwap or None,
            swappiness=None if host.MemorySwappiness == -1 else host.MemorySwappiness,
            disableOOMKiller=host.OomKillDisable or None,
        ),
        "cpu": _build_cpu(host),
        "pids": _drop_none(limit=host.PidsLimit or None),
        "blockIO": _drop_none(weight=host.BlkioWeight or None),
    }
    return {name: part for name, part in parts.items() if part}


def compute_cpu_quota(host: Resources) -> tuple[int, int]:
    """Return quota (-1 for none) and period in microseconds."""
    if host.NanoCpus > 0:
        return host.NanoCpus * CPU_PERIOD_US // 1_000_000_000, CPU_PERIOD_US
    return host.CpuQuota or -1, host.CpuPeriod or CPU_PERIOD_US


def _build_cpu(host: Resources) -> dict[str, Any]:
    quota, period = compute_cpu_quota(host)
    limited = quota > 0  # crun can't write -1, and a new group has no quota
    return _drop_none(
        shares=min(max(2, host.CpuShares), _MOST_SHARES) if host.CpuShares else None,
        quota=quota if limited else None,
        period=period if limited else host.CpuPeriod or None,
        cpus=host.CpusetCpus or None,
        mems=host.CpusetMems or None,
        realtimePeriod=host.CpuRealtimePeriod or None,
        realtimeRuntime=host.CpuRealtimeRuntime or None,
    )


def _drop_none(**values: Any) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}

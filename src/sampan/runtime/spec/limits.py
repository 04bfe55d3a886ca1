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
from sampan.runtime.spec.host_limits import CAPABILITIES, RLIMITS, HostLimits
from sampan.runtime.spec.supported_limits import discard_unsupported
from sampan.wire.containers import HostSettings, Resources, Ulimit

MIN_MEMORY_BYTES = 6 << 20
CPU_PERIOD_US = 100_000
_CPU_LIST_PATTERN = re.compile(r"\d+(-\d+)?(,\d+(-\d+)?)*")
_DEVICE_RULE_PATTERN = re.compile(r"([acb]) ([0-9]+|\*):([0-9]+|\*) ([rwm]{1,3})")
_DEVICE_MODE_PATTERN = re.compile(r"[rwm]{1,3}")

_MAX_CPU_SHARES = 1 << 18  # cgroup v1 clamps to this; on v2, crun before 1.23 fails above it
_DELEGATE_ANNOTATION = "run.oci.delegate-cgroup"  # crun(1): creates this cgroup path unchecked


def fill_defaults(host: HostSettings) -> HostSettings:
    """Return the settings with Docker's values for the limits that the client left unset.

    With a memory limit, swap defaults to twice that. A PidsLimit of 0 or less becomes None.
    """
    changes: dict[str, Any] = {}
    if host.Memory > 0 and host.MemorySwap == 0:
        changes["MemorySwap"] = host.Memory * 2
    if host.PidsLimit is not None and host.PidsLimit <= 0:
        changes["PidsLimit"] = None
    return msgspec.structs.replace(host, **changes) if changes else host


def check_host_settings(host: HostSettings, host_limits: HostLimits) -> list[str]:
    """Check a container's host settings and return warnings.

    Raises InvalidArgument. Covers the limits, capabilities, device rules and modes, the
    delegate-cgroup annotation and ShmSize. Also warns of OomKillDisable without a memory limit.
    """
    warnings = check_resources(host, host_limits)
    choose_capabilities(host, host_limits)
    for rule in host.DeviceCgroupRules or ():
        if not _DEVICE_RULE_PATTERN.fullmatch(rule):
            raise InvalidArgument(f"invalid device cgroup rule format: '{rule}'")
    for device in host.Devices or ():
        if device.CgroupPermissions and not _DEVICE_MODE_PATTERN.fullmatch(
            device.CgroupPermissions
        ):
            raise InvalidArgument(f"invalid device mode: {device.CgroupPermissions}")
    if ".." in (host.Annotations or {}).get(_DELEGATE_ANNOTATION, "").split("/"):
        raise InvalidArgument(
            f"invalid annotation {_DELEGATE_ANNOTATION}: must be below the container's own"
        )
    if host.ShmSize < 0:
        raise InvalidArgument("SHM size can not be less than 0")
    if host.OomKillDisable and not host.Memory and "OomKillDisable" not in host_limits.unsupported:
        warnings.append(
            "OOM killer is disabled for the container, but no memory limit is set, this can "
            "result in the system running out of resources."
        )
    return warnings


def check_resources(resources: Resources, host_limits: HostLimits) -> list[str]:
    """Check the limits that `update` can change; return warnings for unsupported ones.

    Unsupported limits are not validated. A ulimit that will be lowered also gives a warning. Raises
    InvalidArgument for an invalid limit.
    """
    resources, warnings = discard_unsupported(resources, host_limits.unsupported)
    _check_memory(resources)
    _check_cpu(resources, host_limits)
    _check_cpuset("cpus", "CPUs", resources.CpusetCpus, host_limits.cpus)
    _check_cpuset("mems", "memory nodes", resources.CpusetMems, host_limits.memory_nodes)
    if resources.BlkioWeight and not 10 <= resources.BlkioWeight <= 1000:
        raise InvalidArgument("Range of blkio weight is from 10 to 1000")
    for limit in resources.Ulimits or ():
        _check_ulimit(limit)
        if (lowered := _clamp_ulimit(limit, host_limits)) != limit:
            warnings.append(
                f"The engine does not have CAP_SYS_RESOURCE: ulimit {limit.Name} is lowered from "
                f"{limit.Soft}:{limit.Hard} to {lowered.Soft}:{lowered.Hard}."
            )
    return [*warnings, *_check_windows(resources)]


def _check_windows(resources: Resources) -> Iterator[str]:
    """Yield warnings for CpuPercent and CpuCount; raise InvalidArgument for IOMaximum limits."""
    if resources.IOMaximumBandwidth or resources.IOMaximumIOps:
        raise InvalidArgument(
            "Invalid QoS settings: linux does not support Maximum IO Bandwidth or Maximum IO IOps"
        )
    if resources.CpuPercent:
        yield "linux does not support CPU percent. Percent discarded."
    if resources.CpuCount:
        yield "linux does not support CPU count. Count discarded."


def _check_memory(resources: Resources) -> None:
    """Raise InvalidArgument for invalid memory settings.

    Limit and reservation must be 0 or at least 6 MiB. Swap needs a limit and must not be below it,
    the reservation must not exceed it, and swappiness is -1 to 100.
    """
    memory = resources.Memory
    swap = resources.MemorySwap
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
    if resources.MemorySwappiness is not None and not -1 <= resources.MemorySwappiness <= 100:
        raise InvalidArgument(
            f"Invalid value: {resources.MemorySwappiness}, valid memory swappiness range is 0-100"
        )
    reservation = resources.MemoryReservation
    if reservation < 0 or 0 < reservation < MIN_MEMORY_BYTES:
        raise InvalidArgument("Minimum memory reservation allowed is 6MB")
    if memory and reservation > memory:
        raise InvalidArgument(
            "Minimum memory limit can not be less than memory reservation limit, see usage"
        )


def _check_cpu(resources: Resources, host_limits: HostLimits) -> None:
    """Raise InvalidArgument for invalid CPU settings.

    NanoCpus excludes period and quota, needs CFS, and is limited to the host's CPUs. Shares may not
    be negative, a period is 1 ms to 1 s, and a positive quota is at least 1 ms.
    """
    if resources.NanoCpus and resources.CpuPeriod:
        raise InvalidArgument("Conflicting options: Nano CPUs and CPU Period cannot both be set")
    if resources.NanoCpus and resources.CpuQuota:
        raise InvalidArgument("Conflicting options: Nano CPUs and CPU Quota cannot both be set")
    if resources.NanoCpus and "CpuQuota" in host_limits.unsupported:
        raise InvalidArgument(
            "NanoCPUs can not be set, as your kernel does not support CPU CFS scheduler or the "
            "cgroup is not mounted"
        )
    count = host_limits.cpu_count
    if resources.NanoCpus < 0 or resources.NanoCpus > count * 1_000_000_000:
        raise InvalidArgument(
            f"Range of CPUs is from 0.01 to {count}.00, as there are only {count} CPUs available"
        )
    if resources.CpuShares < 0:
        raise InvalidArgument(
            f"invalid CPU shares ({resources.CpuShares}): value must be a positive integer"
        )
    if resources.CpuPeriod and not 1000 <= resources.CpuPeriod <= 1_000_000:
        raise InvalidArgument(
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)"
        )
    if 0 < resources.CpuQuota < 1000:
        raise InvalidArgument("CPU cfs quota can not be less than 1ms (i.e. 1000)")


def _check_cpuset(name: str, description: str, requested: str, available: str) -> None:
    """Raise InvalidArgument unless `requested`, like "0-2,7", is a subset of `available`."""
    if not requested:
        return
    ranges = _parse_ranges(requested)
    if not ranges:
        raise InvalidArgument(
            f"Invalid value {requested} for cpuset {name}: invalid format: {requested}"
        )
    available_ids = {number for span in _parse_ranges(available) for number in span}
    if any(
        span[-1] > max(available_ids, default=0) or not available_ids.issuperset(span)
        for span in ranges
    ):
        raise InvalidArgument(
            f"Requested {description} are not available - "
            f"requested {requested}, available: {available}"
        )


def _parse_ranges(text: str) -> list[range]:
    """Parse a list like "0-2,7"; return [] if it is malformed or has a descending range."""
    if not _CPU_LIST_PATTERN.fullmatch(text):
        return []
    bounds = [part.partition("-") for part in text.split(",")]
    ranges = [range(int(low), int(high or low) + 1) for low, _, high in bounds]
    return ranges if all(ranges) else []


def _check_ulimit(limit: Ulimit) -> None:
    """Raise InvalidArgument for an unknown name or a soft limit above the hard; -1 is unlimited."""
    if limit.Name not in RLIMITS:
        raise InvalidArgument(f"invalid ulimit type: {limit.Name}")
    if limit.Hard != -1 and (limit.Soft > limit.Hard or limit.Soft == -1):
        raise InvalidArgument(
            f"ulimit soft limit must be less than or equal to hard limit: "
            f"{limit.Soft} > {limit.Hard}"
        )


def choose_capabilities(
    host: HostSettings, host_limits: HostLimits, default: Iterable[str] = ()
) -> list[str]:
    """Return the container's capabilities in the kernel's order, limited to the daemon's own.

    A privileged container gets all. Otherwise it gets `default` without CapDrop, plus CapAdd; ALL
    in CapDrop empties the default, and ALL in CapAdd replaces it with every capability. Raises
    InvalidArgument for an unknown name.
    """
    added = _normalize_capabilities(host.CapAdd or (), "CapAdd")
    dropped = _normalize_capabilities(host.CapDrop or (), "CapDrop")
    if host.Privileged:
        desired = set(host_limits.capabilities)
    else:
        defaults = () if "ALL" in dropped else default
        base = set(CAPABILITIES if "ALL" in added else defaults)
        desired = (base - dropped) | (added - {"ALL"})
    return [name for name in CAPABILITIES if name in desired and name in host_limits.capabilities]


def _normalize_capabilities(names: Iterable[str], field: str) -> set[str]:
    """Normalize capabilities to `CAP_` names or ALL.

    Raises InvalidArgument, naming `field`, for an unknown capability.
    """
    normalized = set()
    for name in names:
        upper = name.upper()
        full_name = upper if upper == "ALL" or upper.startswith("CAP_") else f"CAP_{upper}"
        if full_name != "ALL" and full_name not in CAPABILITIES:
            raise InvalidArgument(f'invalid {field}: unknown capability: "{full_name}"')
        normalized.add(full_name)
    return normalized


def list_default_ulimits(defaults: Mapping[str, Any], host_limits: HostLimits) -> Iterator[Ulimit]:
    """Yield the ulimits of every container, with open files capped at fs.nr_open."""
    for limit in defaults["ulimits"]:
        maximum = host_limits.max_open_files if limit["Name"] == "nofile" else limit["Hard"]
        soft = min(limit["Soft"], maximum)
        hard = min(limit["Hard"], maximum)
        yield Ulimit(Name=limit["Name"], Soft=soft, Hard=hard)


def build_rlimits(limits: Iterable[Ulimit], host_limits: HostLimits) -> list[dict[str, Any]]:
    """Return the limits as OCI `type`, `soft` and `hard`, clamped to what the daemon may set.

    An unlimited value becomes RLIM_INFINITY.
    """
    return [
        {
            "type": RLIMITS[limit.Name],
            "soft": _make_unsigned(limit.Soft),
            "hard": _make_unsigned(limit.Hard),
        }
        for limit in (_clamp_ulimit(limit, host_limits) for limit in limits)
    ]


def _clamp_ulimit(limit: Ulimit, host_limits: HostLimits) -> Ulimit:
    """Lower a limit to the daemon's own, which can't be raised without CAP_SYS_RESOURCE."""
    daemon_limit = host_limits.hard_limits.get(RLIMITS[limit.Name], -1)
    if host_limits.can_raise_limits or daemon_limit == -1:
        return limit
    hard = daemon_limit if limit.Hard == -1 else min(limit.Hard, daemon_limit)
    return Ulimit(
        Name=limit.Name, Soft=hard if limit.Soft == -1 else min(limit.Soft, hard), Hard=hard
    )


def _make_unsigned(value: int) -> int:
    """Return the resource limit, with RLIM_INFINITY in place of a negative value."""
    return value if value >= 0 else 2**64 - 1  # RLIM_INFINITY


def choose_oom_score_adj(host: HostSettings, host_limits: HostLimits) -> int:
    """Return the requested value, but without CAP_SYS_RESOURCE none below the daemon's own."""
    if host_limits.can_raise_limits:
        return host.OomScoreAdj
    return max(host.OomScoreAdj, host_limits.oom_score_adj)


def build_resources(host: Resources, host_limits: HostLimits) -> dict[str, Any]:
    """Return OCI's `linux.resources`, without devices and without unsupported limits."""
    host, _ = discard_unsupported(host, host_limits.unsupported)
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
    """Return quota (-1 for none) and period (default 100 ms) in microseconds; NanoCpus wins."""
    if host.NanoCpus > 0:
        return host.NanoCpus * CPU_PERIOD_US // 1_000_000_000, CPU_PERIOD_US
    return host.CpuQuota or -1, host.CpuPeriod or CPU_PERIOD_US


def _build_cpu(host: Resources) -> dict[str, Any]:
    """Return OCI's `cpu` object without unset values; shares are clamped to 2..262144."""
    quota, period = compute_cpu_quota(host)
    limited = quota > 0  # crun can't write -1, and a new group has no quota
    return _drop_none(
        shares=min(max(2, host.CpuShares), _MAX_CPU_SHARES) if host.CpuShares else None,
        quota=quota if limited else None,
        period=period if limited else host.CpuPeriod or None,
        cpus=host.CpusetCpus or None,
        mems=host.CpusetMems or None,
        realtimePeriod=host.CpuRealtimePeriod or None,
        realtimeRuntime=host.CpuRealtimeRuntime or None,
    )


def _drop_none(**values: Any) -> dict[str, Any]:
    return {name: value for name, value in values.items() if value is not None}

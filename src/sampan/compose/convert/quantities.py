"""Convert sizes, CPU amounts and durations to the units of other orchestrators."""

import math

MIB = 1 << 20
_SUFFIXES = ((1 << 30, "Gi"), (1 << 20, "Mi"), (1 << 10, "Ki"))


def format_memory(size_bytes: int) -> str:
    """Format a size in the largest of Gi, Mi and Ki that divides it ("64Mi"), or else bytes."""
    for step, suffix in _SUFFIXES:
        if size_bytes % step == 0:
            return f"{size_bytes // step}{suffix}"
    return str(size_bytes)


def format_cpu(cpus: float) -> str:
    """Format CPUs as a Kubernetes quantity: whole ones or thousandths, at least "1m"."""
    millicores = max(1, round(cpus * 1000))
    return f"{millicores}m" if millicores % 1000 else str(millicores // 1000)


def to_mebibytes(size_bytes: int) -> int:
    """Round a size up to whole MiB, with a minimum of 1."""
    return max(1, math.ceil(size_bytes / MIB))


def to_whole_seconds(duration_ns: int, minimum: int = 1) -> int:
    """Round a duration up to whole seconds, but not below `minimum`."""
    return max(minimum, math.ceil(duration_ns / 1_000_000_000))

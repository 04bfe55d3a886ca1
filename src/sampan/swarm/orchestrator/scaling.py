"""Computes a service's replica count from its load (pure).

The count is `replicas * mean load / target load`, within the service's bounds and with a 10%
tolerance. With several targets, the highest count wins. Scaling up is immediate and at most doubles
the count. Scaling down waits until demand has been lower for the whole cooldown, and then uses that
period's peak.
"""

import math
from collections.abc import Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from sampan.lib.concurrency.clock import is_in_future, is_recent
from sampan.lib.units import NANOS
from sampan.swarm.model import ScalingStatus

TOLERANCE = 0.1
STABILIZATION_NS = 30 * NANOS  # after a change, until the new tasks have their share of the load

# the units of loads
CPU_UNIT = "% of one CPU"
REQUESTS_UNIT = " connections/s"

Loads = Mapping[str, Sequence[int]]  # the loads of the running tasks, by unit


class Scaling(Struct, frozen=True):
    """A service's autoscaling settings.

    The per-task targets are `cpu` (percent of the limit, or of one CPU) and `requests` (connections
    per second). 0 disables a target. `cooldown_ns` applies only to scaling down.
    """

    min_replicas: int
    max_replicas: int
    cpu: int
    cooldown_ns: int
    requests: int = 0
    has_cpu_limit: bool = False

    def clamp(self, count: int) -> int:
        return min(max(count, self.min_replicas), self.max_replicas)

    @property
    def targets(self) -> dict[str, int]:
        """Return the target load of one task by unit, omitting disabled targets."""
        targets = {CPU_UNIT: self.cpu, REQUESTS_UNIT: self.requests}
        return {unit: target for unit, target in targets.items() if target}


def compute_replicas(scaling: Scaling, count: int, loads: Loads) -> tuple[int, str]:
    """Return the required replica count, within the bounds, and the reason.

    The reason is the deciding load, formatted by `describe_load`. Each target needs at least one
    load.
    """
    proposals = []
    for unit, target in scaling.targets.items():
        mean = sum(loads[unit]) / len(loads[unit])
        needed = min(max(1, math.ceil(count * mean / target)), 2 * count)
        desired = count if abs(mean / target - 1) <= TOLERANCE else needed
        proposals.append((scaling.clamp(desired), describe_load(scaling, unit, loads[unit])))
    return max(proposals, key=lambda proposal: proposal[0])


def describe_load(scaling: Scaling, unit: str, loads: Sequence[int]) -> str:
    """Format the mean load and the target, as in "80% of one CPU per task, target 50"."""
    unit_label = "% of the CPU limit" if unit == CPU_UNIT and scaling.has_cpu_limit else unit
    return f"{sum(loads) / len(loads):.0f}{unit_label} per task, target {scaling.targets[unit]}"


def decide_replicas(
    scaling: Scaling, count: int, loads: Loads, status: ScalingStatus, now_ns: int
) -> tuple[int, ScalingStatus]:
    """Return the new replica count and status.

    A count outside the bounds is clamped immediately. Otherwise nothing changes without loads, or
    within STABILIZATION_NS of the last change. During the cooldown, the status records when demand
    dropped and its peak since then.
    """
    bounded = scaling.clamp(count)
    if bounded != count:
        reason = (
            f"the replica count must be between {scaling.min_replicas} and {scaling.max_replicas}"
        )
        return bounded, _make_change_status(count, bounded, reason, now_ns)
    if not loads or is_recent(status.changed_ns, STABILIZATION_NS, now_ns):
        return count, status
    desired, reason = compute_replicas(scaling, count, loads)
    if desired > count:
        return desired, _make_change_status(count, desired, reason, now_ns)
    if desired == count:
        return count, replace(status, low_since_ns=0, peak=0)
    peak = max(desired, status.peak)
    since_ns = (
        now_ns if is_in_future(status.low_since_ns, now_ns) else status.low_since_ns or now_ns
    )
    if now_ns >= since_ns + scaling.cooldown_ns:
        reason = (
            f"fewer replicas would have been enough for {scaling.cooldown_ns // NANOS} s; {reason}"
        )
        return peak, _make_change_status(count, peak, reason, now_ns)
    return count, replace(status, low_since_ns=since_ns, peak=peak)


def _make_change_status(before: int, after: int, reason: str, now_ns: int) -> ScalingStatus:
    return ScalingStatus(changed_ns=now_ns, before=before, after=after, reason=reason)

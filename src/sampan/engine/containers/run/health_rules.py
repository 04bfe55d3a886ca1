"""Health check rules: the probe command, its schedule and status transitions. Pure.

Defaults and limits are Docker's (moby daemon/health.go): interval and timeout 30 s, start interval
5 s, three retries, 4096 bytes of output and five results kept. Durations are nanoseconds.

    starting --probe ok--> healthy --`retries` failures in a row--> unhealthy --probe ok--> healthy
    starting --`retries` failures outside the start period--> unhealthy
"""

from collections.abc import Sequence

from msgspec import Struct

from sampan.engine.containers.record import (
    HEALTH_HEALTHY,
    HEALTH_STARTING,
    HEALTH_UNHEALTHY,
    Health,
    HealthResult,
)
from sampan.lib.go.goduration import format_duration
from sampan.lib.units import NANOS
from sampan.wire.containers import HealthConfig

INTERVAL_NS = 30 * NANOS
TIMEOUT_NS = 30 * NANOS
START_INTERVAL_NS = 5 * NANOS
SHORTEST_AWAITED_PAUSE_NS = NANOS // 10
LONGEST_AWAITED_PAUSE_NS = NANOS
RETRIES = 3
MINIMUM_NS = 1_000_000
KEPT_RESULTS = 5
KEPT_OUTPUT_BYTES = 4096


class Probe(Struct, frozen=True):
    """A health check's command and times, with the defaults filled in."""

    argv: tuple[str, ...]
    interval_ns: int
    timeout_ns: int
    start_period_ns: int
    start_interval_ns: int
    retries: int


def make_probe(config: HealthConfig | None, shell: Sequence[str] | None) -> Probe | None:
    """Return the probe of a health configuration; None for none, `NONE` or an unknown kind.

    An image's values are not validated, so durations below the minimum become the defaults.
    """
    if config is None or not config.Test or config.Test[0] == "NONE":
        return None
    kind, *words = config.Test
    if kind == "CMD-SHELL":
        argv = (*(shell or ("/bin/sh", "-c")), *words)
    elif kind == "CMD":
        argv = tuple(words)
    else:
        return None
    return Probe(
        argv=argv,
        interval_ns=_choose_duration(config.Interval, INTERVAL_NS),
        timeout_ns=_choose_duration(config.Timeout, TIMEOUT_NS),
        start_period_ns=config.StartPeriod,
        start_interval_ns=_choose_duration(config.StartInterval, START_INTERVAL_NS),
        retries=config.Retries if config.Retries > 0 else RETRIES,
    )


def read_output(output: bytes) -> str:
    """Return a probe's output as text, truncated as in Docker."""
    more = "..." if len(output) > KEPT_OUTPUT_BYTES else ""
    return output[:KEPT_OUTPUT_BYTES].decode(errors="replace") + more


def describe_timeout(limit_ns: int, output: str) -> str:
    text = f"Health check exceeded timeout ({format_duration(limit_ns)})"
    return f"{text}: {output}" if output else text


def _choose_duration(asked_ns: int, default_ns: int) -> int:
    """Return the requested duration, or the default if it is below the minimum."""
    return asked_ns if asked_ns >= MINIMUM_NS else default_ns


def apply_result(health: Health, result: HealthResult, probe: Probe, *, age_ns: int) -> Health:
    """Return the health after the result of a probe that began when the run was `age_ns` old."""
    log = (*health.log, result)[-KEPT_RESULTS:]
    if result.exit_code == 0:
        return Health(HEALTH_HEALTHY, 0, log)
    if health.status == HEALTH_STARTING and age_ns < probe.start_period_ns:
        return Health(HEALTH_STARTING, health.failing_streak, log)
    streak = health.failing_streak + 1
    status = HEALTH_UNHEALTHY if streak >= probe.retries else health.status
    return Health(status, streak, log)


def pause_before_next_ns(health: Health, probe: Probe, *, age_ns: int) -> int:
    """Return the wait before the next probe: shorter while starting in the start period."""
    if health.status == HEALTH_STARTING and age_ns < probe.start_period_ns:
        return min(probe.start_interval_ns, probe.interval_ns)
    return probe.interval_ns


def choose_awaited_pause_ns(health: Health, *, age_ns: int) -> int:
    """Return the maximum delay between probes while an update waits; it grows with the age."""
    if health.status != HEALTH_STARTING:
        return LONGEST_AWAITED_PAUSE_NS
    return min(max(age_ns // 2, SHORTEST_AWAITED_PAUSE_NS), LONGEST_AWAITED_PAUSE_NS)

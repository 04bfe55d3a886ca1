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

DEFAULT_INTERVAL_NS = 30 * NANOS
DEFAULT_TIMEOUT_NS = 30 * NANOS
DEFAULT_START_INTERVAL_NS = 5 * NANOS
MIN_EAGER_DELAY_NS = NANOS // 10
MAX_EAGER_DELAY_NS = NANOS
DEFAULT_RETRIES = 3
MIN_DURATION_NS = 1_000_000
MAX_RESULTS = 5
MAX_OUTPUT_BYTES = 4096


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
    `CMD-SHELL` runs with `shell`, by default `/bin/sh -c`.
    """
    if config is None or not config.Test or config.Test[0] == "NONE":
        return None
    kind, *args = config.Test
    if kind == "CMD-SHELL":
        argv = (*(shell or ("/bin/sh", "-c")), *args)
    elif kind == "CMD":
        argv = tuple(args)
    else:
        return None
    return Probe(
        argv=argv,
        interval_ns=_choose_duration(config.Interval, DEFAULT_INTERVAL_NS),
        timeout_ns=_choose_duration(config.Timeout, DEFAULT_TIMEOUT_NS),
        start_period_ns=config.StartPeriod,
        start_interval_ns=_choose_duration(config.StartInterval, DEFAULT_START_INTERVAL_NS),
        retries=config.Retries if config.Retries > 0 else DEFAULT_RETRIES,
    )


def decode_output(output: bytes) -> str:
    """Return a probe's output as text, cut at `MAX_OUTPUT_BYTES` with "...", as in Docker."""
    ellipsis = "..." if len(output) > MAX_OUTPUT_BYTES else ""
    return output[:MAX_OUTPUT_BYTES].decode(errors="replace") + ellipsis


def describe_timeout(timeout_ns: int, output: str) -> str:
    """Return "Health check exceeded timeout (DURATION)", followed by the output, if any."""
    text = f"Health check exceeded timeout ({format_duration(timeout_ns)})"
    return f"{text}: {output}" if output else text


def _choose_duration(requested_ns: int, default_ns: int) -> int:
    """Return the requested duration, or the default if it is below the minimum."""
    return requested_ns if requested_ns >= MIN_DURATION_NS else default_ns


def apply_result(health: Health, result: HealthResult, probe: Probe, *, age_ns: int) -> Health:
    """Return the health after the result of a probe that began when the run was `age_ns` old.

    The log keeps the last five results. A failure while `starting` in the start period does not
    count toward the streak. A success makes the status `healthy` and resets the streak; `retries`
    failures in a row make it `unhealthy`.
    """
    log = (*health.log, result)[-MAX_RESULTS:]
    if result.exit_code == 0:
        return Health(HEALTH_HEALTHY, 0, log)
    if health.status == HEALTH_STARTING and age_ns < probe.start_period_ns:
        return Health(HEALTH_STARTING, health.failing_streak, log)
    streak = health.failing_streak + 1
    status = HEALTH_UNHEALTHY if streak >= probe.retries else health.status
    return Health(status, streak, log)


def choose_delay_ns(health: Health, probe: Probe, *, age_ns: int) -> int:
    """Return the wait before the next probe: shorter while starting in the start period."""
    if health.status == HEALTH_STARTING and age_ns < probe.start_period_ns:
        return min(probe.start_interval_ns, probe.interval_ns)
    return probe.interval_ns


def choose_eager_delay_ns(health: Health, *, age_ns: int) -> int:
    """Return the maximum delay between probes while an update waits.

    While `starting`, that is half the age, between 0.1 and 1 s; otherwise 1 s.
    """
    if health.status != HEALTH_STARTING:
        return MAX_EAGER_DELAY_NS
    return min(max(age_ns // 2, MIN_EAGER_DELAY_NS), MAX_EAGER_DELAY_NS)

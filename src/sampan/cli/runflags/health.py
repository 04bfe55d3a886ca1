"""The health check flags."""

from __future__ import annotations

from sampan.errors import InvalidArgument

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.lib.text.flags import Flags

NUMERIC_HEALTH_FIELDS = {
    "health-interval": "Interval",
    "health-timeout": "Timeout",
    "health-start-period": "StartPeriod",
    "health-start-interval": "StartInterval",
    "health-retries": "Retries",
}


def read_healthcheck(flags: Flags) -> dict[str, object] | None:
    """Return the health check from the flags, with durations in nanoseconds, or None.

    Empty and zero values count as not given. --no-healthcheck gives `{"Test": ["NONE"]}`. Raises
    InvalidArgument for a negative value or a conflict with --no-healthcheck.
    """
    command = flags.get_text("health-cmd")
    numbers = {name: flags.get_int(name) for name in NUMERIC_HEALTH_FIELDS}
    has_health_flags = bool(command) or any(numbers.values())
    if flags.get_bool("no-healthcheck"):
        if has_health_flags:
            raise InvalidArgument("--no-healthcheck conflicts with --health-* options")
        return {"Test": ["NONE"]}
    if not has_health_flags:
        return None
    for name, value in numbers.items():
        if value < 0:
            raise InvalidArgument(f"--{name} cannot be negative")
    check: dict[str, object] = {"Test": ["CMD-SHELL", command]} if command else {}
    check.update(
        {key: numbers[name] for name, key in NUMERIC_HEALTH_FIELDS.items() if numbers[name]}
    )
    return check

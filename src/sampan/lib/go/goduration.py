"""Durations as Go's time package reads and prints them: nanoseconds as an int."""

from collections.abc import Mapping

from sampan.lib.text.lazy_regex import compile_lazily
from sampan.lib.units import NANOS

UNITS_NS = {
    "ns": 1,
    "us": 1_000,
    "µs": 1_000,
    "μs": 1_000,
    "ms": 1_000_000,
    "s": NANOS,
    "m": 60 * NANOS,
    "h": 3600 * NANOS,
}
_PART = compile_lazily(r"(\d*)(?:\.(\d*))?([a-zµμ]+)")


def parse_duration_ns(text: str, units_ns: Mapping[str, int] = UNITS_NS) -> int:
    """Parse a duration as Go's time.ParseDuration does ("1h30m", "-1.5s"). Raises ValueError."""
    rest = text[1:] if text.startswith(("+", "-")) else text
    if rest == "0":
        return 0
    total = 0
    position = 0
    while match := _PART.match(rest, position):
        integer_part = match[1]
        fraction = match[2] or ""
        unit = units_ns.get(match[3])
        if unit is None or not integer_part + fraction:
            break
        total += int(integer_part or 0) * unit + int(fraction or 0) * unit // 10 ** len(fraction)
        position = match.end()
    if not rest or position != len(rest) or total >= 1 << 63:
        raise ValueError(f"time: invalid duration {text!r}")
    return -total if text.startswith("-") else total


def format_duration(duration_ns: int) -> str:
    """Format a duration as Go does: "0s", "1.5s", "1m0s", "2h3m4s", "300ms"."""
    if duration_ns == 0:
        return "0s"
    sign, rest = ("-", -duration_ns) if duration_ns < 0 else ("", duration_ns)
    if rest < NANOS:
        unit = next(name for name in ("ms", "µs", "ns") if rest >= UNITS_NS[name])
        return f"{sign}{_format_decimal(rest, UNITS_NS[unit])}{unit}"
    minutes, seconds_ns = divmod(rest, 60 * NANOS)
    text = f"{_format_decimal(seconds_ns, NANOS)}s"
    if minutes:
        hours, minutes = divmod(minutes, 60)
        text = f"{hours}h{minutes}m{text}" if hours else f"{minutes}m{text}"
    return sign + text


def _format_decimal(value: int, unit: int) -> str:
    """Format `value / unit` as a decimal number without trailing zeros."""
    integer_part, fraction = divmod(value, unit)
    if not fraction:
        return str(integer_part)
    digits = f"{fraction:0{len(str(unit)) - 1}d}".rstrip("0")
    return f"{integer_part}.{digits}"

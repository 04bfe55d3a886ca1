"""Bake file time functions, for RFC 3339 strings and Unix timestamps."""

import re
from datetime import UTC, datetime, timedelta

from sampan.lib.go.goduration import parse_duration_ns

# Specifiers of HCL's formatdate and their strftime equivalents.
_SPECIFIER_PAIRS = (
    "YYYY=%Y YY=%y MMMM=%B MMM=%b MM=%m M=%-m DD=%d D=%-d EEEE=%A EEE=%a hh=%H h=%-H HH=%I H=%-I "
    "AA=%p aa=%P mm=%M m=%-M ss=%S s=%-S ZZZZ=%z ZZZ=%z ZZZZZ=%:z Z=%:z"
)
_STRFTIME_CODES = dict(pair.split("=") for pair in _SPECIFIER_PAIRS.split())
_UTC_NAMES = {"ZZZ": "UTC", "Z": "Z"}


def _parse_time(timestamp: str | float) -> datetime:
    """Parse an ISO 8601 time, or whole Unix seconds as UTC.

    Raises ValueError for invalid text or a missing time zone.
    """
    if isinstance(timestamp, str):
        parsed = datetime.fromisoformat(timestamp)
        if parsed.tzinfo is None:
            raise ValueError(f"{timestamp} has no time zone")
        return parsed
    return datetime.fromtimestamp(int(timestamp), UTC)


def _format_rfc3339(timestamp: datetime) -> str:
    """Format a time to whole seconds, with `Z` for UTC."""
    return timestamp.isoformat(timespec="seconds").replace("+00:00", "Z")


def format_now() -> str:
    """Return the current UTC time in RFC 3339 format, to whole seconds."""
    return _format_rfc3339(datetime.now(UTC))


def add_duration(timestamp: str, duration: str) -> str:
    """Add a Go duration to an RFC 3339 time, keeping its zone. Raises ValueError."""
    return _format_rfc3339(
        _parse_time(timestamp) + timedelta(microseconds=parse_duration_ns(duration) / 1000)
    )


def format_timestamp(layout: str, timestamp: str | float) -> str:
    """Format a time by a layout such as `YYYY-MM-DD`, with quoted literals; `X` is Unix time.

    Raises ValueError for an unknown specifier or an invalid time.
    """
    parsed = _parse_time(timestamp)
    if layout == "X":
        return str(int(parsed.timestamp()))

    def expand(match: re.Match[str]) -> str:
        specifier = match[0]
        if specifier[0] == "'":
            return specifier[1:-1].replace("''", "'")
        if specifier not in _STRFTIME_CODES:
            raise ValueError(f"{specifier} is not a valid date format specifier")
        if specifier in _UTC_NAMES and not parsed.utcoffset():
            return _UTC_NAMES[specifier]
        text = parsed.strftime(_STRFTIME_CODES[specifier].replace(":", ""))
        return f"{text[:3]}:{text[3:]}" if ":" in _STRFTIME_CODES[specifier] else text

    return re.sub(r"'(?:[^']|'')*'|([A-Za-z])\1*", expand, layout)


def split_timestamp(timestamp: str | float) -> dict[str, object]:
    """Split an RFC 3339 or Unix time into named parts: year, month, weekday and so on."""
    parsed = _parse_time(timestamp)
    iso = parsed.isocalendar()
    return {
        "year": parsed.year,
        "year_day": parsed.timetuple().tm_yday,
        "day": parsed.day,
        "month": parsed.month,
        "month_name": parsed.strftime("%B"),
        "weekday": parsed.isoweekday() % 7,
        "weekday_name": parsed.strftime("%A"),
        "hour": parsed.hour,
        "minute": parsed.minute,
        "second": parsed.second,
        "rfc3339": _format_rfc3339(parsed),
        "iso_year": iso.year,
        "iso_week": iso.week,
    }

"""Times as Go prints and parses them: RFC 3339 with up to nine fractional digits.

A timestamp is an int: nanoseconds since the Unix epoch, UTC. 0 stands for Go's zero time.
"""

import re
import time
from datetime import UTC, datetime, timedelta

from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.text.lazy_regex import compile_lazily
from sampan.lib.units import NANOS

ZERO_TIME = "0001-01-01T00:00:00Z"

_RFC3339 = compile_lazily(
    r"(\d{4})-(\d\d)-(\d\d)(?:[Tt ](\d\d)(?::(\d\d)(?::(\d\d)(?:\.(\d{1,9})\d*)?)?)?)?"
    r"(Z|z|[+-]\d\d:\d\d)?"
)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def now_ns() -> int:
    return time.time_ns()


def format_ns(time_ns: int, *, fixed: bool = False) -> str:
    """Format a timestamp as RFC 3339 in UTC; 0 gives Go's zero time.

    Trailing zeros of the fraction are dropped, unless `fixed` is set.
    """
    if time_ns == 0:
        return ZERO_TIME
    seconds, fraction = divmod(time_ns, NANOS)
    base = (_EPOCH + timedelta(seconds=seconds)).isoformat().removesuffix("+00:00")
    digits = f"{fraction:09d}"
    if not fixed:
        digits = digits.rstrip("0")
    return f"{base}.{digits}Z" if digits else f"{base}Z"


def parse_ns(text: str, *, local: bool = False) -> int:
    """Parse an RFC 3339 time, also a shortened one or one with an offset.

    Raises ValueError. A time without a zone is in UTC, or with `local` in this process's time zone.
    Returns 0 for "" and for Go's zero time.
    """
    if text in {"", ZERO_TIME}:
        return 0
    match = _RFC3339.fullmatch(text)
    if match is None:
        raise ValueError(f"not an RFC 3339 time: {text!r}")
    year, month, day, hour, minute, second, fraction, zone = match.groups()
    parsed = datetime(
        int(year),
        int(month),
        int(day),
        int(hour or 0),
        int(minute or 0),
        int(second or 0),
        tzinfo=UTC,
    )
    since_epoch = parsed - datetime(1970, 1, 1, tzinfo=UTC)
    if local and not zone:
        since_epoch = timedelta(seconds=parsed.replace(tzinfo=None).timestamp())
    elif zone and zone not in "Zz":
        sign = 1 if zone[0] == "+" else -1
        since_epoch -= sign * timedelta(hours=int(zone[1:3]), minutes=int(zone[4:6]))
    nanos = int((fraction or "").ljust(9, "0"))
    return (since_epoch.days * 86400 + since_epoch.seconds) * NANOS + nanos


def parse_since_until_ns(text: str, *, now: int | None = None) -> int:
    """Parse a `since` or `until`: Unix seconds[.nanos], RFC 3339, or a duration before now.

    Raises ValueError.
    """
    if re.fullmatch(r"\d+(\.\d{1,9})?", text):
        seconds, _, fraction = text.partition(".")
        return int(seconds) * NANOS + int(fraction.ljust(9, "0") if fraction else 0)
    try:
        return (now_ns() if now is None else now) - parse_duration_ns(text)
    except ValueError:
        return parse_ns(text)

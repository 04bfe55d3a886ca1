"""Parsing of past local times, as users write them and as `status` and `why` print them."""

import re
import time
from contextlib import suppress

from sampan.lib.go.goduration import parse_duration_ns
from sampan.wire.extensions.label_values import normalize_duration

TIME_FORMATS_HINT = "write 12h, 7 days, 03:00, yesterday, 26 Dec 20:12 or 2026-12-26T20:12"
_MONTHS = "january february march april may june july august september october november december"
_TIME_PATTERN = re.compile(
    r"(?:on )?(?:(?P<word>today|yesterday)|(?P<day>\d\d?) (?P<month>[a-z]{3,})"
    r"|(?P<date>\d{4}-\d\d-\d\d))? ?(?:at )?"
    r"(?:(?P<hour>[01]?\d|2[0-3]):(?P<minute>[0-5]\d)(?::(?P<second>[0-5]\d))?)?"
)


def parse_past_time_s(text: str, now_s: float) -> float:
    """Parse a relative time ("7 days") or the latest matching date and time to Unix seconds.

    Times are local, and a date alone means its midnight. "today" and ISO dates are taken as
    written, even in the future. Raises ValueError.
    """
    text = " ".join(text.split())
    with suppress(ValueError):
        return now_s - parse_duration_ns(normalize_duration(text.removesuffix(" ago"))) / 1e9
    parts = _TIME_PATTERN.fullmatch(text.lower())
    if not parts or not any(parts.groups()):
        raise ValueError(text)
    clock = [int(parts[name] or 0) for name in ("hour", "minute", "second")]
    year, month, day = time.localtime(now_s)[:3]
    if parts["date"]:
        return _to_unix_s(*time.strptime(parts["date"], "%Y-%m-%d")[:3], clock)
    if parts["word"]:
        return _to_unix_s(year, month, day - (parts["word"] == "yesterday"), clock)
    if not parts["month"]:
        today_s = _to_unix_s(year, month, day, clock)
        return today_s if today_s <= now_s else _to_unix_s(year, month, day - 1, clock)
    month = [name.startswith(parts["month"]) for name in _MONTHS.split()].index(True) + 1
    day = int(parts["day"])
    if _to_unix_s(year, month, day, [0, 0, 0]) > now_s:
        year -= 1
    time.strptime(f"{year} {month} {day}", "%Y %m %d")  # rejects dates such as 31 Nov
    return _to_unix_s(year, month, day, clock)


def parse_period_end_s(text: str, now_s: float) -> float:
    """Return the end of a named day, minute or second, or a relative time, in Unix seconds.

    Raises ValueError.
    """
    text = re.sub(r"(?<=\d)T(?=\d)", " ", " ".join(text.split()))
    start_s = parse_past_time_s(text, now_s)
    parts = _TIME_PATTERN.fullmatch(text.lower())
    if not parts:
        return start_s
    if parts["hour"]:
        return start_s + (1 if parts["second"] else 60)
    year, month, day = time.localtime(start_s)[:3]
    return _to_unix_s(year, month, day + 1, [0, 0, 0])


def _to_unix_s(year: int, month: int, day: int, clock: list[int]) -> float:
    """Convert a local date and [hour, minute, second] to Unix seconds; `day` may overflow."""
    hour, minute, second = clock
    return time.mktime((year, month, day, hour, minute, second, 0, 0, -1))

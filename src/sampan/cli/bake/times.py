"""Bake file time functions, for RFC 3339 strings and Unix timestamps."""

import re
from datetime import UTC, datetime, timedelta

from sampan.lib.go.goduration import parse_duration_ns

# Specifiers of HCL's formatdate and their strftime equivalents.
_LETTERS = (
    "YYYY=%Y YY=%y MMMM=%B MMM=%b MM=%m M=%-m DD=%d D=%-d EEEE=%A EEE=%a hh=%H h=%-H HH=%I H=%-I "
    "AA=%p aa=%P mm=%M m=%-M ss=%S s=%-S ZZZZ=%z ZZZ=%z ZZZZZ=%:z Z=%:z"
)
_FORMS = dict(pair.split("=") for pair in _LETTERS.split())
_AT_UTC = {"ZZZ": "UTC", "Z": "Z"}


def _parse_time(moment: str | float) -> datetime:
    if isinstance(moment, str):
        parsed = datetime.fromisoformat(moment)
        if parsed.tzinfo is None:
            raise ValueError(f"{moment} has no time zone")
        return parsed
    return datetime.fromtimestamp(int(moment), UTC)


def _format_rfc3339(moment: datetime) -> str:
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")


def format_now() -> str:
    return _format_rfc3339(datetime.now(UTC))


def add_duration(moment: str, duration: str) -> str:
    return _format_rfc3339(
        _parse_time(moment) + timedelta(microseconds=parse_duration_ns(duration) / 1000)
    )


def format_moment(form: str, moment: str | float) -> str:
    """Format a time by a layout such as `YYYY-MM-DD`, with quoted literals; `X` is Unix time."""
    parsed = _parse_time(moment)
    if form == "X":
        return str(int(parsed.timestamp()))

    def write(match: re.Match[str]) -> str:
        letters = match[0]
        if letters[0] == "'":
            return letters[1:-1].replace("''", "'")
        if letters not in _FORMS:
            raise ValueError(f"{letters} is not a valid date format specifier")
        if letters in _AT_UTC and not parsed.utcoffset():
            return _AT_UTC[letters]
        text = parsed.strftime(_FORMS[letters].replace(":", ""))
        return f"{text[:3]}:{text[3:]}" if ":" in _FORMS[letters] else text

    return re.sub(r"'(?:[^']|'')*'|([A-Za-z])\1*", write, form)


def describe_moment(moment: str | float) -> dict[str, object]:
    """Split an RFC 3339 or Unix time into named parts: year, month, weekday and so on."""
    parsed = _parse_time(moment)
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

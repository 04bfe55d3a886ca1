"""Parse five-field cron schedules and compute run times in a time zone. Pure.

    minute hour day-of-month month day-of-week      * , - / and names (mon, jan); @daily and so on

As in cron, if both day fields are restricted, a day matches if either field matches. At a daylight
saving time change, a job with specific hours runs once: a run in the skipped hour happens right
after it, and a repeated hour counts once. A job that runs in every hour follows elapsed time.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta, tzinfo
from zoneinfo import ZoneInfo

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.units import NANOS

MINUTE_S = 60
ALL_HOURS = frozenset(range(24))
MAX_SEARCH_DAYS = 366 * 8 + 2  # a 29 February may be eight years away
MACROS = {
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
    "@monthly": "0 0 1 * *",
    "@weekly": "0 0 * * 0",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@hourly": "0 * * * *",
}
MONTHS = {
    name: number
    for number, name in enumerate(
        ("jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"), 1
    )
}
WEEKDAYS = {
    name: number for number, name in enumerate(("sun", "mon", "tue", "wed", "thu", "fri", "sat"))
}


class BadSchedule(InvalidArgument):
    def __init__(self, text: str, reason: str) -> None:
        super().__init__(f'invalid schedule "{text}": {reason}')


class CronSchedule(Struct, frozen=True):
    """A parsed schedule. Weekday 0 is Sunday. With `matches_either_day`, one day field suffices."""

    minutes: frozenset[int]
    hours: frozenset[int]
    days: frozenset[int]
    months: frozenset[int]
    weekdays: frozenset[int]
    matches_either_day: bool
    zone: tzinfo

    def find_next_after(self, time_ns: int) -> int | None:
        """Return the first due time after `time_ns`; None if there is none in eight years."""
        time_s = (time_ns // NANOS // MINUTE_S + 1) * MINUTE_S
        end_s = time_s + MAX_SEARCH_DAYS * 86400
        previous = self._to_local(time_s - MINUTE_S)
        while time_s < end_s:
            local = self._to_local(time_s)
            if self._matches(local) or self._was_skipped_by_dst(previous, local):
                return time_s * NANOS
            step = self._compute_step_s(local)
            previous = self._to_local(time_s + step - MINUTE_S)
            time_s += step
        return None

    def _to_local(self, time_s: int) -> datetime:
        """Convert a Unix time to the schedule's time zone."""
        return datetime.fromtimestamp(time_s, self.zone)

    def _matches(self, local: datetime) -> bool:
        """Return whether the time matches; an hour repeated by DST only does if all hours do."""
        is_repeated = local.fold == 1 and self.hours != ALL_HOURS
        return self._matches_wall_clock(local) and not is_repeated

    def _matches_wall_clock(self, local: datetime) -> bool:
        """Return whether the wall-clock time matches the fields, regardless of DST."""
        return (
            local.minute in self.minutes and local.hour in self.hours and self._matches_day(local)
        )

    def _matches_day(self, local: datetime) -> bool:
        """Return whether the month and both day fields match (one, with `matches_either_day`)."""
        if local.month not in self.months:
            return False
        by_number = local.day in self.days
        by_weekday = local.isoweekday() % 7 in self.weekdays
        return by_number or by_weekday if self.matches_either_day else by_number and by_weekday

    def _was_skipped_by_dst(self, previous: datetime, local: datetime) -> bool:
        """Return whether a daylight saving time change has just skipped a matching time."""
        jump = (local.utcoffset() or timedelta()) - (previous.utcoffset() or timedelta())
        if jump <= timedelta() or self.hours == ALL_HOURS:
            return False
        missing = range(1, int(jump.total_seconds()) // MINUTE_S + 1)
        wall = previous.replace(tzinfo=None)
        return any(self._matches_wall_clock(wall + timedelta(minutes=minute)) for minute in missing)

    def _compute_step_s(self, local: datetime) -> int:
        """Return the seconds to the next minute, quarter hour or day that may match.

        UTC offsets change on quarter hours, so no change is skipped.
        """
        if (
            not self._matches_day(local)
            and local.hour < 22
            and local.utcoffset() == (local + timedelta(days=1)).utcoffset()
        ):
            return (23 - local.hour) * 3600 + (60 - local.minute) * MINUTE_S
        if local.hour not in self.hours or not self._matches_day(local):
            return (15 - local.minute % 15) * MINUTE_S
        return MINUTE_S


def parse_schedule(text: str, zone: str = "") -> CronSchedule:
    """Parse cron's five fields, or a macro such as `@daily`.

    `zone` is an IANA name; UTC without one. Raises BadSchedule, also for an unknown zone or a
    schedule that never matches.
    """
    fields = MACROS.get(text.strip().lower(), text).split()
    if len(fields) != 5:
        raise BadSchedule(text, "five fields are needed: minute hour day month weekday")
    try:
        time_zone = UTC if zone in {"", "UTC"} else ZoneInfo(zone)  # UTC needs no tz database
    except (OSError, ValueError, KeyError) as error:
        raise BadSchedule(text, f"unknown time zone {zone}") from error
    weekdays = _parse_field(text, fields[4], 0, 7, WEEKDAYS)
    schedule = CronSchedule(
        minutes=_parse_field(text, fields[0], 0, 59),
        hours=_parse_field(text, fields[1], 0, 23),
        days=_parse_field(text, fields[2], 1, 31),
        months=_parse_field(text, fields[3], 1, 12, MONTHS),
        weekdays=frozenset(day % 7 for day in weekdays),
        matches_either_day=not (fields[2].startswith("*") or fields[4].startswith("*")),
        zone=time_zone,
    )
    if schedule.find_next_after(0) is None:
        raise BadSchedule(text, "there is no such day")
    return schedule


def _parse_field(
    text: str, field: str, minimum: int, maximum: int, names: Mapping[str, int] | None = None
) -> frozenset[int]:
    """Return the numbers that one `field` of the cron schedule `text` selects.

    `N/STEP` runs from N to the maximum. Raises BadSchedule, also for a descending range or step 0.
    """

    def parse_number(token: str) -> int:
        named_value = (names or {}).get(token.lower())
        if named_value is None and not (token.isascii() and token.isdecimal()):
            raise BadSchedule(text, f'"{token}" in "{field}" isn\'t a number')
        return int(token) if named_value is None else named_value

    values: set[int] = set()
    for part in field.split(","):
        span, slash, step = part.partition("/")
        first, dash, last = span.partition("-")
        if span == "*":
            low = minimum
            high = maximum
        else:
            low = parse_number(first)
            high = parse_number(last) if dash else maximum if slash else low
        increment = parse_number(step) if slash else 1
        if not minimum <= low <= high <= maximum or not increment:
            raise BadSchedule(text, f'"{part}" isn\'t between {minimum} and {maximum}')
        values.update(range(low, high + 1, increment))
    return frozenset(values)

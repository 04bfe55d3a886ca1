"""When schedules come due, also where clocks change."""

from datetime import UTC, datetime, timedelta
from random import Random
from zoneinfo import ZoneInfo

import pytest

from sampan.errors import InvalidArgument
from sampan.lib.cron import parse_schedule
from sampan.lib.units import NANOS


def following(text, zone, since, count):
    """The next times as the zone's clocks show them."""
    place = ZoneInfo(zone)
    schedule = parse_schedule(text, zone)
    moment = int(datetime.fromisoformat(since).replace(tzinfo=place).timestamp()) * NANOS
    times = []
    for _ in range(count):
        moment = schedule.find_next_after(moment)
        times.append(datetime.fromtimestamp(moment // NANOS, place).strftime("%d %H:%M"))
    return times


@pytest.mark.parametrize(
    ("text", "zone", "since", "times"),
    [
        ("0 3 * * *", "UTC", "2026-03-27T03:00", ["28 03:00", "29 03:00"]),
        ("0 9-17/4 * jan mon-fri", "UTC", "2027-01-01T12:00", ["01 13:00", "01 17:00", "04 09:00"]),
        ("0 0 13 * fri", "UTC", "2026-11-06T00:00", ["13 00:00", "20 00:00"]),
        ("0 0 */2 * 7", "UTC", "2026-11-01T00:00", ["15 00:00"]),
        ("0 0 29 2 *", "UTC", "2026-11-01T00:00", ["29 00:00"]),
        # the hour from 2 to 3 is missing, or comes twice
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T03:00", ["29 03:00", "30 02:30"]),
        ("30 2 * * *", "Europe/Berlin", "2026-10-25T00:00", ["25 02:30", "26 02:30"]),
        ("30 * * * *", "Europe/Berlin", "2026-10-25T01:30", ["25 02:30", "25 02:30", "25 03:30"]),
        ("15 2 * * *", "Australia/Lord_Howe", "2026-10-03T03:00", ["04 02:30", "05 02:15"]),
        ("0 3 * * *", "Pacific/Chatham", "2026-09-26T04:00", ["27 03:45", "28 03:00"]),
        ("50 2 * * sun", "Pacific/Chatham", "2026-09-26T04:00", ["27 03:45", "04 02:50"]),
        ("0 3 * * *", "Pacific/Chatham", "2026-04-04T04:00", ["05 03:00", "06 03:00"]),
    ],
)
def test_the_next_times(text, zone, since, times):
    assert following(text, zone, since, len(times)) == times


def test_the_search_skips_no_matching_time():
    random = Random(7)
    for _ in range(20):
        fields = [random.randrange(60), random.randrange(24), "*", "*", random.randrange(7)]
        schedule = parse_schedule(" ".join(map(str, fields)), "America/New_York")
        start = int(datetime(2026, 6, random.randrange(1, 28), tzinfo=UTC).timestamp()) // 60 * 60
        minutes = (start + 60 * number for number in range(1, 8 * 1440))
        first = next(m for m in minutes if schedule._matches(schedule._to_local(m)))
        assert schedule.find_next_after(start * NANOS) == first * NANOS


def test_a_missed_year_takes_no_longer():
    schedule = parse_schedule("@yearly")
    assert schedule.find_next_after(0) == int(timedelta(days=365).total_seconds()) * NANOS


@pytest.mark.parametrize(
    ("text", "zone", "why"),
    [
        ("* * * *", "", "five fields"),
        ("60 * * * *", "", "isn't between 0 and 59"),
        ("*/0 * * * *", "", "isn't between"),
        ("x * * * *", "", "isn't a number"),
        ("0 0 31 2 *", "", "there is no such day"),
        ("@daily", "Moon/Base", "unknown time zone Moon/Base"),
    ],
)
def test_errors_are_reported(text, zone, why):
    with pytest.raises(InvalidArgument, match=why):
        parse_schedule(text, zone)

"""Stored times after a clock that was wrong."""

import pytest

from sampan.lib.concurrency.clock import correct_due_time, is_in_future
from sampan.lib.cron import parse_schedule
from sampan.lib.units import NANOS

MINUTE = 60 * NANOS
HOUR = 60 * MINUTE
DAY = 1440 * MINUTE
NIGHT = 20_000 * DAY + 3 * HOUR
NIGHTLY = "0 3 * * *"
ALWAYS = "* * * * *"


def test_only_a_time_far_in_the_future_is_distrusted():
    assert [is_in_future(NIGHT + by, NIGHT) for by in (-DAY, 0, MINUTE)] == [False] * 3
    assert is_in_future(NIGHT + 2 * MINUTE, NIGHT)


@pytest.mark.parametrize(
    ("schedule", "now", "due", "expected"),
    [
        (NIGHTLY, -5 * HOUR, 0, 0),
        (NIGHTLY, 5 * DAY, 0, 0),  # missed: that is its owner's business
        (NIGHTLY, NANOS, DAY, DAY),  # it has just run
        (NIGHTLY, -10 * MINUTE, DAY, DAY),  # and a small step back doesn't repeat the run
        (NIGHTLY, -5 * HOUR, DAY, 0),
        (NIGHTLY, -10 * MINUTE, 30 * DAY, 0),
        (NIGHTLY, 20 * NANOS, 30 * DAY, 0),  # corrected since the last look
        (ALWAYS, 0, MINUTE, MINUTE),
        (ALWAYS, 59 * NANOS, MINUTE, MINUTE),
        (ALWAYS, 20 * NANOS, HOUR, 0),
    ],
)
def test_a_due_time_follows_the_corrected_clock(schedule, now, due, expected):
    find_next = parse_schedule(schedule).find_next_after
    assert correct_due_time(NIGHT + due, NIGHT + now, find_next) == NIGHT + expected


def test_a_due_time_of_never_is_unchanged():
    assert correct_due_time(0, NIGHT, parse_schedule(ALWAYS).find_next_after) == 0
    assert correct_due_time(NIGHT + DAY, NIGHT, lambda _: None) == NIGHT + DAY

import time

import pytest

from sampan.cli.commands.system.events import parse_time_flag
from sampan.errors import InvalidArgument
from sampan.wire.recorder.time_parsing import parse_past_time_s

NOW_S = time.mktime((2027, 1, 1, 10, 0, 0, 0, 0, -1))


@pytest.mark.parametrize(
    ("text", "moment"),
    [
        ("7 days", "2026-12-25 10:00:00"),
        ("3D", "2026-12-29 10:00:00"),
        ("1w ago", "2026-12-25 10:00:00"),
        ("03:00", "2027-01-01 03:00:00"),
        ("at 22:00", "2026-12-31 22:00:00"),
        ("Yesterday", "2026-12-31 00:00:00"),
        ("yesterday at 03:12", "2026-12-31 03:12:00"),
        ("26 Dec 20:12", "2026-12-26 20:12:00"),
        (" 1 Jan 09:12:30", "2027-01-01 09:12:30"),
        ("on 3 Nov at 03:12", "2026-11-03 03:12:00"),
        ("2026-12-26 20:12", "2026-12-26 20:12:00"),
    ],
)
def test_label_durations_and_times_printed_by_why_parse_as_timestamps(text, moment):
    assert time.strftime("%F %T", time.localtime(parse_past_time_s(text, NOW_S))) == moment


def test_time_flags_accept_these_formats_and_list_them_on_error():
    assert parse_time_flag("7 days").isdecimal()
    with pytest.raises(InvalidArgument) as refusal:
        parse_time_flag("soon")
    assert "yesterday" in refusal.value.hint


@pytest.mark.parametrize("text", ["", "soon", "31 Nov", "3 Foo", "25:00", "1M", "on "])
def test_invalid_timestamps_are_refused(text):
    with pytest.raises(ValueError):
        parse_past_time_s(text, NOW_S)

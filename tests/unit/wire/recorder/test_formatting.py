import time

import pytest

from sampan.wire.recorder.formatting import format_bytes, format_local_time, format_rough_duration


def test_timestamps_include_the_day_unless_it_is_today():
    def find(days_ago):
        year, month, day = time.localtime()[:3]
        return time.mktime((year, month, day - days_ago, 4, 12, 0, 0, 0, -1))

    assert format_local_time(find(0)) == "at 04:12"
    assert format_local_time(find(1)) == "yesterday at 04:12"
    assert format_local_time(find(1), "since") == "since yesterday 04:12"
    assert format_local_time(find(2)).startswith("on ")


@pytest.mark.parametrize(
    ("span_s", "text"), [(-5, "1 s"), (40, "40 s"), (300, "5 min"), (7300, "2 h"), (9e5, "10 days")]
)
def test_durations(span_s, text):
    assert format_rough_duration(span_s) == text


@pytest.mark.parametrize(
    ("size", "text"), [(0, "0 B"), (256 << 20, "256 MB"), (1536 << 20, "1.5 GB"), (1023, "1 kB")]
)
def test_sizes_use_the_same_units_as_limits(size, text):
    assert format_bytes(size) == text

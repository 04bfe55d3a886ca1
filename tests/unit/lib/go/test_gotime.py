import pytest

from sampan.lib.go import gotime
from sampan.lib.units import NANOS


@pytest.mark.parametrize(
    ("moment", "text"),
    [
        (0, "0001-01-01T00:00:00Z"),
        (1_000_000_000, "1970-01-01T00:00:01Z"),
        (1_500_000_000, "1970-01-01T00:00:01.5Z"),
        (1_700_000_000_123_456_789, "2023-11-14T22:13:20.123456789Z"),
    ],
)
def test_format_and_parse_are_inverse(moment, text):
    assert gotime.format_ns(moment) == text
    assert gotime.parse_ns(text) == moment


def test_offsets_are_converted():
    assert gotime.parse_ns("1970-01-01T01:00:00+01:00") == 0
    assert gotime.parse_ns("1970-01-01T01") == 3600 * NANOS
    assert gotime.parse_ns("1970-01-01T00:00:00-00:30") == 1800 * NANOS


def test_timestamps_accept_seconds_durations_and_dates():
    assert gotime.parse_since_until_ns("12.5") == 12_500_000_000
    assert gotime.parse_since_until_ns("1h", now=7200 * NANOS) == 3600 * NANOS
    assert gotime.parse_since_until_ns("1970-01-02") == 86400 * NANOS

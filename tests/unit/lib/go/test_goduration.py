import pytest

from sampan.lib.go.goduration import format_duration, parse_duration_ns


@pytest.mark.parametrize(
    ("text", "nanos"),
    [("1h30m", 5400 * 10**9), ("1.5s", 1_500_000_000), ("-2ms", -2_000_000), ("0", 0)],
)
def test_durations(text, nanos):
    assert parse_duration_ns(text) == nanos


@pytest.mark.parametrize("text", ["", "1", "h", "1x", "1h x"])
def test_bad_durations_are_refused(text):
    with pytest.raises(ValueError, match="invalid duration"):
        parse_duration_ns(text)


def test_durations_are_printed_as_go_does():
    texts = {0: "0s", 1_500: "1.5µs", -(10**9): "-1s", 90 * 10**9: "1m30s", 3600 * 10**9: "1h0m0s"}
    assert {nanos: format_duration(nanos) for nanos in texts} == texts

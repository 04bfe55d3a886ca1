"""SOURCE_DATE_EPOCH as it is given."""

import pytest

from sampan.builder.build_spec import BadEpoch, parse_epoch_ns


def test_seconds_become_nanoseconds():
    assert parse_epoch_ns({"SOURCE_DATE_EPOCH": "1600000000"}) == 1_600_000_000_000_000_000
    assert parse_epoch_ns({"SOURCE_DATE_EPOCH": "0"}) == 0
    assert parse_epoch_ns({"SOURCE_DATE_EPOCH": ""}) is None
    assert parse_epoch_ns({}) is None


@pytest.mark.parametrize("text", ["soon", "-1", "1.5", "9" * 30, "٣"])
def test_an_invalid_epoch_is_refused(text):
    with pytest.raises(BadEpoch):
        parse_epoch_ns({"SOURCE_DATE_EPOCH": text})

"""Filters of `buildx history ls`."""

import pytest

from sampan.cli.command import Exit
from sampan.cli.commands.buildhistory.records import format_duration, parse_filter
from sampan.lib.go.gotime import now_ns
from sampan.lib.units import NANOS
from sampan.wire.buildkit.common import Code, Status, make_timestamp
from sampan.wire.buildkit.history import HistoryRecord


def record(**more):
    began = now_ns() - 60 * NANOS
    return HistoryRecord(
        Ref="abcdef",
        CreatedAt=make_timestamp(began),
        CompletedAt=make_timestamp(began + 5 * NANOS),
        **more,
    )


def test_a_filter_chooses_records():
    fitting = "ref=bcd status=completed duration>4s startedAt<30s startedAt>2020-01-01T00:00:00Z"
    others = "ref!=abcdef status!=completed duration<=4s completedAt>=10s repository=a/shop"
    matching = [text for text in f"{fitting} {others}".split() if parse_filter(text)(record())]
    assert matching == fitting.split()


def test_statuses_distinguish_failed_from_cancelled_builds():
    assert parse_filter("status=error")(record(error=Status(Code.UNKNOWN, "no")))
    assert parse_filter("status=canceled")(record(error=Status(Code.CANCELLED, "no")))
    assert parse_filter("status=running")(HistoryRecord(Ref="a"))


def test_a_repository_is_part_of_the_address():
    given = record(FrontendAttrs={"vcs:source": "https://example.org/a/shop.git"})
    assert parse_filter("repository=a/shop")(given)


@pytest.mark.parametrize(
    "text", ["status", "status>a", "duration=5s", "duration>long", "startedAt>soon", "colour=red"]
)
def test_invalid_filters_are_refused(text):
    with pytest.raises(Exit, match=r"^ERROR: \w+"):
        parse_filter(text)


def test_durations_are_short():
    assert [format_duration(age * NANOS) for age in (1, 61, 600)] == ["1.0s", "1m  1s", "10m  0s"]

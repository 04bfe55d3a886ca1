"""Counting requests from Caddy's log, and the certificates that are running out."""

import json
from contextlib import closing
from datetime import UTC, datetime, timedelta

import pytest

from sampan.recorder.sites.requests import RequestLog, RequestTally
from sampan.recorder.sites.verdicts import is_expiring


def make_line(moment_s, status=200, host="a.test"):
    entry = {"ts": moment_s, "request": {"host": host}, "duration": 0.5, "status": status}
    return json.dumps(entry) + "\n"


def test_each_request_is_counted_once_across_rotation_a_partial_line_and_a_restart(tmp_path):
    path = tmp_path / "requests.log"
    line = make_line(62, 502, "A.test:443")
    path.write_text(make_line(61) + make_line(61.5, host="other.test") + line[:9])
    with closing(RequestLog(path, 0)) as log:
        assert log.read({"a.test"}) == {(60, "a.test"): RequestTally(1, 0, 1, 0.5)}
        with path.open("a") as file:
            file.write(line[9:] + make_line(63, 499))
        path.rename(tmp_path / "rolled")
        path.write_text('{"ts": 12\n' + make_line(120, 308))
        assert log.read({"a.test"}) == {
            (60, "a.test"): RequestTally(1, 1, 0, 0.5),
            (120, "a.test"): RequestTally(1, 0, 0, 0.5),
        }
    with path.open("a") as file:
        file.write(make_line(121))
    with closing(RequestLog(path, log.last_s)) as log:
        assert log.read({"a.test"}) == {(120, "a.test"): RequestTally(1, 0, 1, 0.5)}


@pytest.mark.parametrize(
    ("life_days", "left_days", "is_late"),
    [(90, 29, False), (90, 6, True), (365, 20, False), (0.5, 0.1, False), (6, -1, True)],
)
def test_a_certificate_counts_as_expiring_only_long_after_its_renewal_was_due(
    life_days, left_days, is_late
):
    now = datetime.now(UTC)
    ends = now + timedelta(left_days)
    assert is_expiring(ends - timedelta(life_days), ends, now) == is_late

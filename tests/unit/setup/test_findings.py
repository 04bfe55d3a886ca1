import pytest

from sampan.lib import needs
from sampan.setup.findings import Finding, FindingStatus, can_engine_run, list_needs


def finding(status, need=None):
    return Finding(name="x", status=status, found="", why="", need=need)


@pytest.mark.parametrize(
    ("statuses", "expected"),
    [
        ((FindingStatus.OK, FindingStatus.OPTIONAL), True),
        ((FindingStatus.OK, FindingStatus.MISSING), False),
        ((FindingStatus.OK, FindingStatus.UNKNOWN), False),
    ],
)
def test_an_engine_runs_where_nothing_needed_lacks(statuses, expected):
    assert can_engine_run([finding(status) for status in statuses]) is expected


def test_needs_are_those_of_the_statuses_asked_for():
    findings = [
        finding(FindingStatus.MISSING, needs.RUNTIME),
        finding(FindingStatus.OPTIONAL, needs.GIT),
        finding(FindingStatus.MISSING),
    ]
    assert list_needs(findings, FindingStatus.MISSING) == [needs.RUNTIME]
    assert list_needs(findings, FindingStatus.MISSING, FindingStatus.OPTIONAL) == [
        needs.RUNTIME,
        needs.GIT,
    ]

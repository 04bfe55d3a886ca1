from sampan.lib import dependencies
from sampan.setup.findings import Finding, FindingStatus, can_engine_run, list_dependencies


def finding(status, need=None):
    return Finding(name="x", status=status, found="", why="", dependency=need)


def test_an_engine_runs_if_no_requirement_is_missing():
    fine = [status for status in FindingStatus if can_engine_run([finding("ok"), finding(status)])]
    assert fine == ["ok", "optional"]


def test_dependencies_are_selected_by_the_requested_statuses():
    findings = [finding("missing", dependencies.RUNTIME), finding("optional", dependencies.GIT)]
    assert list_dependencies([*findings, finding("missing")], "missing") == [dependencies.RUNTIME]
    assert list_dependencies(findings, "missing", "optional") == [
        dependencies.RUNTIME,
        dependencies.GIT,
    ]

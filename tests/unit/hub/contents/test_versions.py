"""The versions that a vulnerability report affects."""

import pytest

from sampan.hub.contents.versions import (
    OsvAffected,
    OsvEvent,
    OsvRange,
    find_fix,
    get_ecosystem,
    is_version_affected,
)


def report(*events, versions=()):
    return OsvAffected(
        [OsvRange("ECOSYSTEM", [OsvEvent(**event) for event in events])], list(versions)
    )


DEBIAN = report({"introduced": "0"}, {"fixed": "3.0.11-1~deb12u2"})
ALPINE = report({"introduced": "1.2.4-r0"}, {"last_affected": "1.2.4-r9"})
ROCKY = report({"introduced": "0"}, {"fixed": "1:3.0.7-28.el9"})
TWICE = report(
    {"fixed": "1.2.5"}, {"introduced": "1.0.0"}, {"introduced": "2.0.0"}, {"fixed": "2.1.0"}
)


@pytest.mark.parametrize(
    ("given", "ecosystem", "version", "expected"),
    [
        (DEBIAN, "Debian:12", "3.0.11-1~deb12u1", True),
        (DEBIAN, "Debian:12", "3.0.11-1~deb12u2", False),
        (DEBIAN, "Debian:12", "", False),
        (TWICE, "npm", "0.9.0", False),
        (TWICE, "npm", "1.2.4", True),
        (TWICE, "npm", "1.10.0", False),
        (TWICE, "Go", "v2.0.1", True),
        (TWICE, "Go", "(devel)", False),
        (ALPINE, "Alpine:v3.20", "1.2.4-r10", False),
        (ALPINE, "Alpine:v3.20", "1.2.4-r9", True),
        (ROCKY, "Rocky Linux:9", "1:3.0.7-27.el9", True),
        (report(versions=["1.0", "odd one"]), "PyPI", "odd one", True),
        (report({"introduced": "0"}), "unheard of", "1", False),
    ],
)
def test_versions(given, ecosystem, version, expected):
    assert is_version_affected(given, ecosystem, version) is expected


def test_the_next_fixed_version():
    assert find_fix(TWICE, "npm", "1.1.0") == "1.2.5"
    assert find_fix(TWICE, "npm", "2.0.0") == "2.1.0"
    assert find_fix(report({"introduced": "0"}), "npm", "1.0.0") == ""


def test_advisory_locations():
    assert get_ecosystem("deb", "debian", "12") == "Debian:12"
    assert get_ecosystem("apk", "alpine", "3.20.3") == "Alpine:v3.20"
    assert get_ecosystem("golang", "debian", "12") == "Go"
    assert get_ecosystem("rpm", "unheard of", "1") == ""

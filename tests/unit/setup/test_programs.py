import pytest

from sampan.lib import dependencies
from sampan.lib.dependencies import HostDependency
from sampan.setup import programs
from sampan.setup.findings import FindingStatus
from support.programs import write_script


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    return tmp_path


def findings():
    return {program.name: program for program in programs.check_programs("apt")}


@pytest.mark.parametrize(
    ("program", "said", "status", "expected"),
    [
        ("git", "git version 2.39.5", "ok", "git 2.39.5"),
        ("runc", "runc version 1.1.5\nspec: 1.0.2", "ok", "runc 1.1.5"),  # either is enough
        ("crun", "crun version 0.17", "missing", "crun 0.17, older than 1.8"),
        ("etcd", "", "ok", "etcd"),
    ],
)
def test_a_program_is_reported_with_its_version(folder, program, said, status, expected):
    write_script(folder / program, f"echo '{said}'")
    finding = findings()[program.replace("runc", "crun")]
    assert (finding.status, finding.found) == (status, expected)
    assert status != "ok" or finding.dependency is None


def test_a_missing_program_gets_an_install_hint(folder):
    results = findings()
    assert results["crun"].status is FindingStatus.MISSING
    assert results["crun"].fix == "apt-get install -y --no-install-recommends crun"
    assert results["etcd"].status is FindingStatus.OPTIONAL
    assert results["etcd"].dependency is dependencies.ETCD


@pytest.mark.parametrize(
    ("program", "said", "expected"),
    [
        ("crun", "1.8.1", False),
        ("crun", "1.10", False),
        ("etcd", "3.3.25", True),
        ("git", "1", False),
    ],
)
def test_versions_are_numbers(program, said, expected):
    assert programs.is_too_old(program, said) is expected


def test_a_library_is_looked_for_by_loading_it():
    assert programs.find_installed(HostDependency("c", "", library="libc.so.6")) == (
        True,
        "libc.so.6",
    )
    missing = HostDependency("x", "", library="libnosuch.so.9")
    assert programs.find_installed(missing) == (False, "not installed")

from pathlib import Path
from types import SimpleNamespace

import pytest

from sampan.setup import machine
from sampan.setup.findings import FindingStatus

NO_CAPABILITY = "CapPrm:\t0000000000000000\nCapBnd:\t0000000000000000\n"
FIRST = "         0          0 4294967295\n"
ALL_CAPABILITIES = "CapPrm:\t000001ffffffffff\nCapBnd:\t000001ffffffffff\n"


def test_the_kernel_must_be_recent_enough():
    releases = ("5.10.0-9-amd64", "5.12.1", "6.1.0-rc2+")
    assert [machine._check_kernel_version(release).status for release in releases] == [
        "missing",
        "ok",
        "ok",
    ]


def test_root_in_a_bare_container_is_not_enough(monkeypatch):
    monkeypatch.setattr(machine.os, "geteuid", lambda: 0)
    assert machine.check_privileges(NO_CAPABILITY, FIRST).status is FindingStatus.MISSING
    assert machine.check_privileges(ALL_CAPABILITIES, FIRST).status is FindingStatus.OK
    mapped = machine.check_privileges(ALL_CAPABILITIES, "0 100000 65536\n")
    assert mapped.status is FindingStatus.OPTIONAL
    assert mapped.found.startswith("root in a user namespace")


@pytest.mark.parametrize(
    ("free", "answers", "status"),
    [
        (100 << 30, {"overlay": ""}, FindingStatus.OK),
        (100 << 30, {}, FindingStatus.OK),
        (100 << 30, {"overlay": "Invalid argument"}, FindingStatus.MISSING),
        (2 << 30, {"overlay": ""}, FindingStatus.OPTIONAL),
        (1 << 20, {"overlay": ""}, FindingStatus.MISSING),
    ],
)
def test_the_disk_needs_overlayfs_support_and_free_space(
    tmp_path, monkeypatch, free, answers, status
):
    monkeypatch.setattr(machine.shutil, "disk_usage", lambda path: SimpleNamespace(free=free))
    finding = machine.check_disk(tmp_path / "not/yet", "ext4", answers)
    assert finding.status is status
    assert "ext4" in finding.found


def test_the_nearest_existing_directory_is_found(tmp_path):
    assert machine.find_existing_directory(tmp_path / "a/b") == tmp_path
    assert machine.find_existing_directory(Path("/")) == Path("/")


@pytest.mark.parametrize(("largest", "status"), [(2**63 - 1, "ok"), (2**31 - 1, "missing")])
def test_a_32_bit_system_is_refused_whatever_its_kernel_is(largest, status):
    assert machine.check_architecture("aarch64", largest).status == status

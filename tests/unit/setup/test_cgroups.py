from pathlib import Path

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.setup.cgroups import check_cgroups
from sampan.setup.findings import FindingStatus

ALL = ("memory", "cpu", "cpuset", "pids", "blkio", "devices", "freezer")


def v1(*names, version=CgroupVersion.V1, unified=None):
    return CgroupLayout(version, {name: Path("/x") / name for name in names}, unified)


def v2(folder, controllers):
    (folder / "cgroup.controllers").write_text(controllers)
    return CgroupLayout(CgroupVersion.V2, {}, folder)


def test_version_1_with_all_controllers_is_fine():
    hierarchies, limits = check_cgroups(v1(*ALL))
    assert (hierarchies.status, hierarchies.found) == (FindingStatus.OK, "version 1")
    assert limits.status is FindingStatus.OK


def test_cgroup_v1_without_the_devices_controller_is_refused():
    hierarchies, _ = check_cgroups(v1(*(name for name in ALL if name != "devices")))
    assert hierarchies.status is FindingStatus.MISSING
    assert "devices" in hierarchies.found


def test_a_missing_controller_lists_the_flags_that_need_it(tmp_path):
    hierarchies, limits = check_cgroups(v2(tmp_path, "cpu cpuset io pids"))
    assert hierarchies.status is FindingStatus.OK
    assert (limits.status, limits.found) == (FindingStatus.OPTIONAL, "no controller memory")
    assert "--memory" in limits.why


def test_the_engine_cannot_run_without_a_cgroup_mount(tmp_path):
    hierarchies, limits = check_cgroups(CgroupLayout(CgroupVersion.V2, {}, tmp_path / "none"))
    assert (hierarchies.status, hierarchies.found) == (FindingStatus.MISSING, "not mounted")
    assert limits.status is FindingStatus.OPTIONAL


def test_in_hybrid_mode_the_engine_moves_v2_controllers_to_v1(tmp_path):
    (tmp_path / "cgroup.controllers").write_text("memory\n")
    layout = v1(
        *(name for name in ALL if name != "memory"), version=CgroupVersion.HYBRID, unified=tmp_path
    )
    hierarchies, limits = check_cgroups(layout)
    assert "moves memory to version 1" in hierarchies.found
    assert (hierarchies.status, limits.status) == (FindingStatus.OK, FindingStatus.OK)

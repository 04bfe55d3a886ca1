import pytest

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.linux.scopes import (
    find_unavailable_reason,
    format_cgroups_path,
    is_scope,
    is_slice,
    make_scope_path,
    parse_cgroups_path,
)

UNIFIED = CgroupLayout(CgroupVersion.V2, {}, None)


@pytest.mark.parametrize(
    ("slice_name", "path"),
    [
        ("system.slice", "/system.slice/docker-1f.scope"),
        ("a-b-c.slice", "/a.slice/a-b.slice/a-b-c.slice/docker-1f.scope"),
        ("-.slice", "/docker-1f.scope"),
    ],
)
def test_the_path_of_a_scope_follows_its_slice(slice_name, path):
    assert is_slice(slice_name)
    assert make_scope_path(slice_name, "1f") == path
    assert is_scope(path)
    assert format_cgroups_path(path) == f"{slice_name}:docker:1f"
    assert parse_cgroups_path(f"{slice_name}:docker:1f") == path


@pytest.mark.parametrize("parent", ["", "web", "/web.slice", "a/b.slice", "a--b.slice", ".slice"])
def test_other_parents_are_paths(parent):
    assert not is_slice(parent)


@pytest.mark.parametrize("path", ["/sampan/1f", "/web.slice/1f"])
def test_an_engine_cgroup_is_identified_by_its_path(path):
    assert not is_scope(path)
    assert format_cgroups_path(path) == path
    assert parse_cgroups_path(path) == path


def test_systemd_must_run_and_be_reached(tmp_path):
    running = tmp_path / "system"
    bus = tmp_path / "bus"
    assert "isn't running" in find_unavailable_reason(UNIFIED, running, bus)
    running.mkdir()
    assert "no system bus" in find_unavailable_reason(UNIFIED, running, bus)
    bus.touch()
    assert find_unavailable_reason(UNIFIED, running, bus) == ""
    mixed = CgroupLayout(CgroupVersion.HYBRID, {"memory": tmp_path}, tmp_path)
    assert "version 2" in find_unavailable_reason(mixed, running, bus)

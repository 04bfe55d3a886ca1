import pytest

from sampan.linux.cgroup_mounts import HierarchyMounts

ROWS = "13:net_cls,net_prio:/\n12:name=own:/a\n2:perf_event:/\n1:cpu:/x:y\n0::/\n"


@pytest.fixture
def mounted(monkeypatch):
    """Mount points by now; mounting adds one."""
    mounts = {}
    monkeypatch.setattr("os.path.ismount", lambda path: path.name in mounts)
    return mounts


def test_hierarchies_left_unmounted_in_a_container_are_mounted_once(tmp_path, mounted):
    root = tmp_path / "cgroup"
    memberships = tmp_path / "memberships"
    for name in ("cpu", "net_cls,net_prio", "own"):
        (root / name).mkdir(parents=True)
    mounted["cpu"] = "by the machine"
    memberships.write_text(ROWS)

    def mount(source, target, kind, flags, options):
        assert (source, kind, target.parent) == ("cgroup", "cgroup", root)
        assert target.name not in mounted
        mounted[target.name] = options

    hierarchies = HierarchyMounts(root, memberships, mount)
    hierarchies.mount_missing()
    hierarchies.mount_missing()
    expected = {"net_cls,net_prio": "net_cls,net_prio", "own": "none,name=own"}
    assert mounted == {"cpu": "by the machine", **expected}
    (root / "perf_event").mkdir()  # later, by another container
    hierarchies.mount_missing()
    assert mounted["perf_event"] == "perf_event"

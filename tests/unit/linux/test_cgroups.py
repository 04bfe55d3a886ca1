import pytest

from sampan.errors import Internal
from sampan.linux.cgroups import (
    CgroupLayout,
    CgroupLimits,
    CgroupVersion,
    DeviceLimit,
    convert_cpu_shares,
    join_group,
    render_v1_settings,
    render_v2_settings,
)

V2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid - cgroup2 cgroup2 rw,nsdelegate\n"
V1 = """30 23 0:26 / /sys/fs/cgroup ro - tmpfs tmpfs ro,mode=755
31 30 0:27 / /sys/fs/cgroup/cpu,cpuacct rw shared:7 - cgroup cgroup rw,cpu,cpuacct
32 30 0:28 / /sys/fs/cgroup/memory rw - cgroup cgroup rw,memory
33 30 0:29 / /sys/fs/cgroup/systemd rw - cgroup systemd rw,xattr,name=systemd
34 99 0:28 /docker /elsewhere/memory rw - cgroup cgroup rw,memory
"""
HYBRID = V1 + "40 30 0:30 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n"


@pytest.mark.parametrize(
    ("text", "version", "docker"),
    [(V2, CgroupVersion.V2, "2"), (V1, CgroupVersion.V1, "1"), (HYBRID, CgroupVersion.HYBRID, "1")],
)
def test_the_version_is_seen_from_the_mounts(text, version, docker):
    layout = CgroupLayout.detect(text)
    assert layout.version is version
    assert layout.docker_version == docker


def test_joint_controllers_share_a_directory():
    layout = CgroupLayout.detect(HYBRID)
    assert str(layout.find_directory("/a/b", "cpuacct")) == "/sys/fs/cgroup/cpu,cpuacct/a/b"
    assert str(layout.find_directory("/a/b", "memory")) == "/sys/fs/cgroup/memory/a/b"
    assert layout.find_directory("/a/b", "pids") is None
    assert [str(path) for path in layout.list_directories("/a")] == [
        "/sys/fs/cgroup/cpu,cpuacct/a",
        "/sys/fs/cgroup/memory/a",
        "/sys/fs/cgroup/systemd/a",
        "/sys/fs/cgroup/unified/a",
    ]


def test_oom_kills_are_counted_in_different_files():
    assert str(CgroupLayout.detect(V1).find_oom_file("/a")).endswith("memory/a/memory.oom_control")
    assert str(CgroupLayout.detect(V2).find_oom_file("/a")) == "/sys/fs/cgroup/a/memory.events"


def test_cgroup_v2_limits_swap_separately():
    limits = CgroupLimits(memory_bytes=100, memory_swap_bytes=250, cpu_quota_us=-1, pids=-1)
    assert render_v2_settings(limits) == {
        "memory.max": "100",
        "memory.swap.max": "150",
        "cpu.max": "max 100000",
        "pids.max": "max",
    }
    assert render_v2_settings(CgroupLimits(memory_bytes=-1, memory_swap_bytes=-1)) == {
        "memory.max": "max",
        "memory.swap.max": "max",
    }


def test_cgroup_v1_takes_the_limits_unchanged():
    limits = CgroupLimits(memory_bytes=100, memory_swap_bytes=250, cpu_shares=5, cpuset_cpus="0")
    assert render_v1_settings(limits) == {
        "memory.limit_in_bytes": "100",
        "memory.memsw.limit_in_bytes": "250",
        "cpu.shares": "5",
        "cpuset.cpus": "0",
    }


@pytest.mark.parametrize(
    ("parent", "group"),
    [
        ("/sampan", "/sampan/x"),
        ("mine/", "/mine/x"),
        ("/", "/x"),
        ("//a//b", "/a/b/x"),
        ("../../../tmp/a", "/tmp/a/x"),
        ("/a/../../b/.", "/b/x"),
        ("..", "/x"),
    ],
)
def test_a_group_is_never_outside_of_the_hierarchies(parent, group):
    assert join_group(parent, "x") == group


@pytest.mark.parametrize(
    ("shares", "weight"), [(1, 1), (2, 1), (512, 59), (1024, 100), (262144, 10000)]
)
def test_shares_become_weights(shares, weight):
    assert convert_cpu_shares(shares) == weight


def written(folder):
    return {path.name: text for path in folder.iterdir() if (text := path.read_text())}


def test_devices_limits_are_written_one_by_one(tmp_path):
    group = tmp_path / "a"
    group.mkdir()
    for name in ("io.max", "io.bfq.weight"):
        (group / name).touch()
    weight = DeviceLimit("weight", 8, 0, 300)
    none = DeviceLimit("rbps", 8, 0, 0)
    layout = CgroupLayout(CgroupVersion.V2, {}, tmp_path)
    layout.update("/a", CgroupLimits(blkio_weight=500))
    assert written(group) == {"io.bfq.weight": "500"}, "the scheduler's own range"
    layout.update("/a", CgroupLimits(devices=(weight, none)))
    assert written(group) == {"io.bfq.weight": "8:0 300", "io.max": "8:0 rbps=max"}
    (group / "blkio.throttle.read_bps_device").touch()
    layout = CgroupLayout(CgroupVersion.V1, {"blkio": tmp_path}, None)
    layout.update("/a", CgroupLimits(devices=(none,)))
    assert written(group)["blkio.throttle.read_bps_device"] == "8:0 0"


def test_a_kernel_that_does_not_count_swap_limits_memory_alone(tmp_path):
    (tmp_path / "a").mkdir()
    (tmp_path / "a/memory.limit_in_bytes").touch()
    layout = CgroupLayout(CgroupVersion.V1, {"memory": tmp_path}, None)
    layout.update("/a", CgroupLimits(memory_bytes=5, memory_swap_bytes=10))
    assert written(tmp_path / "a") == {"memory.limit_in_bytes": "5"}
    with pytest.raises(Internal, match=r"no cgroup setting memory\.soft"):
        layout.update("/a", CgroupLimits(memory_reservation_bytes=5))

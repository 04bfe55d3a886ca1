import pytest

from sampan.linux.cgroups import CgroupLayout, CgroupVersion
from sampan.runtime.spec.supported_limits import (
    discard_unsupported,
    find_unsupported,
    list_info_warnings,
)
from sampan.wire.containers import HostSettings, Resources

ALWAYS_GONE_ON_V2 = {
    *("MemorySwappiness", "OomKillDisable", "CpuRealtimePeriod", "CpuRealtimeRuntime"),
}


def test_supported_limits_are_kept_without_a_warning():
    host = HostSettings(Memory=1, BlkioWeight=5)
    assert discard_unsupported(host, {"CpuShares"}) == (host, [])


@pytest.mark.parametrize(
    ("wanted", "left", "beginnings"),
    [
        ({"Memory": 5, "MemorySwap": 10}, {}, ["Your kernel does not support memory limit"]),
        ({"MemorySwap": -1}, {}, []),
        ({"CpuPeriod": 5, "CpuQuota": 6}, {}, ["Your kernel does not support CPU CFS scheduler"]),
        ({"PidsLimit": 3, "CpuShares": 2}, {"CpuShares": 2}, ["Your kernel does not support PIDs"]),
    ],
)
def test_unsupported_limits_are_dropped_with_one_warning_each(wanted, left, beginnings):
    unsupported = {"Memory", "MemorySwap", "CpuPeriod", "CpuQuota", "PidsLimit"}
    remaining, warnings = discard_unsupported(Resources(**wanted), unsupported)
    assert remaining == Resources(**left)
    assert all(text.startswith(start) for text, start in zip(warnings, beginnings, strict=True))


def test_cgroup_v1_support_is_detected_from_its_files(tmp_path):
    for name in ("memory/memory.limit_in_bytes", "cpu/cpu.shares", "pids/tasks"):
        (tmp_path / name).parent.mkdir()
        (tmp_path / name).touch()
    folders = {name: tmp_path / name for name in ("memory", "cpu", "pids")}
    unsupported = find_unsupported(CgroupLayout(CgroupVersion.V1, folders, None))
    assert unsupported.isdisjoint({"Memory", "CpuShares", "PidsLimit"})
    assert {"MemorySwap", "CpuQuota", "CpusetCpus", "BlkioWeight"} <= unsupported


@pytest.mark.parametrize(
    ("scheduler", "cost_model", "gone"),
    [
        ("[none] bfq", False, set()),
        ("[none] mq-deadline", True, {"BlkioWeightDevice"}),
        ("[none]", False, {"BlkioWeightDevice", "BlkioWeight"}),
    ],
)
def test_cgroup_v2_support_is_detected_from_its_controllers(tmp_path, scheduler, cost_model, gone):
    root = tmp_path / "cgroup"
    queue = tmp_path / "block/sda/queue"
    root.mkdir()
    queue.mkdir(parents=True)
    (queue / "scheduler").write_text(scheduler)
    (root / "cgroup.controllers").write_text("cpuset cpu io pids\n")
    if cost_model:
        (root / "io.cost.qos").touch()
    unsupported = find_unsupported(CgroupLayout(CgroupVersion.V2, {}, root), tmp_path / "block")
    assert unsupported == ALWAYS_GONE_ON_V2 | {"Memory", "MemorySwap", "MemoryReservation"} | gone


def test_info_warns_of_limits_without_effect_as_dockerd_does():
    assert list_info_warnings({"Memory", "MemorySwap", "MemorySwappiness"}) == [
        "WARNING: No memory limit support",
        "WARNING: No swap limit support",
    ]

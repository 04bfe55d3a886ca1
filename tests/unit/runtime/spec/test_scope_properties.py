import pytest

from sampan.linux.cgroups import CgroupLimits, DeviceLimit
from sampan.runtime.spec.scope_properties import INFINITY, annotate, list_properties


@pytest.mark.parametrize(
    ("limits", "properties"),
    [
        (
            CgroupLimits(memory_bytes=64 << 20, memory_swap_bytes=-1),
            {"MemoryMax": 64 << 20, "MemorySwapMax": INFINITY},
        ),
        (
            CgroupLimits(cpu_quota_us=12345, cpu_period_us=50000, cpu_shares=1024),
            {"CPUQuotaPerSecUSec": 250000, "CPUQuotaPeriodUSec": 50000, "CPUWeight": 100},
        ),
        (
            CgroupLimits(cpu_quota_us=-1),
            {"CPUQuotaPerSecUSec": INFINITY, "CPUQuotaPeriodUSec": 100000},
        ),
        (CgroupLimits(cpuset_cpus="0-2,9"), {"AllowedCPUs": b"\x07\x02"}),
        (CgroupLimits(devices=(DeviceLimit("rbps", 8, 0, 5),)), {}),
    ],
)
def test_systemd_has_names_and_units_of_its_own(limits, properties):
    assert list_properties(limits) == properties


def test_a_start_tells_all_limits_and_that_there_is_none():
    memory = {"limit": 64 << 20, "swap": 128 << 20}
    assert annotate({"memory": memory, "cpu": {"cpus": "0"}, "pids": {"limit": 5}}) == {
        "org.systemd.property.MemoryMax": f"uint64 {64 << 20}",
        "org.systemd.property.MemorySwapMax": f"uint64 {64 << 20}",
        "org.systemd.property.TasksMax": "uint64 5",
    }
    assert annotate({}) == {"org.systemd.property.TasksMax": f"uint64 {INFINITY}"}

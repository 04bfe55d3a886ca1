import pytest

from sampan.engine.containers.run.update import CannotUpdate, diff_limits, merge_update
from sampan.linux.cgroups import CgroupLimits, DeviceLimit, render_v2_settings
from sampan.wire.container_views import UpdateRequest
from sampan.wire.containers import HostSettings, Resources, RestartSettings, ThrottleDevice
from unit.engine.containers.samples import container

MB = 1 << 20
LIMITED = {"Memory": 100, "MemorySwap": 300}
ALWAYS = RestartSettings(Name="always")
NULL = "/dev/null"


@pytest.mark.parametrize(
    ("before", "change", "files"),
    [
        (LIMITED, {"MemorySwap": 400}, {"memory.max": "100", "memory.swap.max": "300"}),
        (LIMITED, {"Memory": 200}, {"memory.max": "200", "memory.swap.max": "100"}),
        (LIMITED, {"MemorySwap": -1}, {"memory.max": "100", "memory.swap.max": "max"}),
        ({"CpuPeriod": 50000, "CpuQuota": 25000}, {"CpuQuota": 50000}, {"cpu.max": "50000 50000"}),
        ({"CpuPeriod": 50000, "CpuQuota": 25000}, {"CpuPeriod": 9000}, {"cpu.max": "25000 9000"}),
        ({"CpuPeriod": 50000, "CpuQuota": 25000}, {"CpuQuota": -1}, {"cpu.max": "max 50000"}),
        ({"NanoCpus": 10**9}, {"NanoCpus": 5 * 10**8}, {"cpu.max": "50000 100000"}),
        ({"PidsLimit": 5}, {"PidsLimit": 0}, {"pids.max": "max"}),
        ({}, {"PidsLimit": 7}, {"pids.max": "7"}),
        ({}, {"CpuShares": 1024, "BlkioWeight": 500}, {"cpu.weight": "100", "io.weight": "4950"}),
        ({"Memory": 100 * MB}, {}, {}),
    ],
)
def test_cgroup_v2_gets_both_values_of_a_paired_limit(before, change, files):
    after = Resources(**{**before, **change})
    assert render_v2_settings(diff_limits(Resources(**before), after)) == files


def test_devices_are_passed_by_number_and_only_if_new():
    device = ThrottleDevice(Path=NULL, Rate=5)
    two = ThrottleDevice(Path="/dev/zero", Rate=6)
    changes = diff_limits(
        Resources(BlkioDeviceReadBps=[device]), Resources(BlkioDeviceReadBps=[device, two])
    )
    assert changes == CgroupLimits(devices=(DeviceLimit("rbps", 1, 5, 6),))


def test_an_empty_list_lifts_the_limits_of_devices():
    before = HostSettings(BlkioDeviceReadBps=[ThrottleDevice(Path=NULL, Rate=5)])
    after = merge_update(container(host=before), UpdateRequest(BlkioDeviceReadBps=[]))
    assert after.BlkioDeviceReadBps == []
    assert diff_limits(before, after) == CgroupLimits(devices=(DeviceLimit("rbps", 1, 3, 0),))
    assert merge_update(container(host=before), UpdateRequest(CpuShares=0)) == before


def test_a_request_changes_only_the_given_mutable_fields():
    box = container(host=HostSettings(Memory=100 * MB, MemorySwap=-1, CgroupParent="/a"))
    merged = merge_update(
        box, UpdateRequest(CpuShares=5, PidsLimit=-2, CgroupParent="/b", CpuCount=3)
    )
    assert merged == HostSettings(
        Memory=100 * MB, MemorySwap=-1, CgroupParent="/a", CpuShares=5, PidsLimit=0
    )


@pytest.mark.parametrize(
    ("host", "request_", "text"),
    [
        ({"NanoCpus": 5}, {"CpuQuota": 5000}, "CPU Quota cannot be updated as NanoCPUs has"),
        ({"NanoCpus": 5}, {"CpuPeriod": 5000}, "CPU Period cannot be updated as NanoCPUs has"),
        ({"CpuQuota": 5000}, {"NanoCpus": 5}, "Nano CPUs cannot be updated as CPU Quota has"),
        ({"Memory": 5, "MemorySwap": 9}, {"Memory": 10}, "update the memoryswap at the same time"),
        ({"AutoRemove": True}, {"RestartPolicy": ALWAYS}, "Restart policy cannot be updated"),
    ],
)
def test_conflicts_with_existing_settings_are_refused(host, request_, text):
    with pytest.raises(CannotUpdate, match=text):
        merge_update(container(host=HostSettings(**host)), UpdateRequest(**request_))

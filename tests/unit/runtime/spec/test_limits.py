import pytest

from sampan.errors import InvalidArgument
from sampan.runtime.spec import limits
from sampan.runtime.spec.host_limits import CAPABILITIES, HostLimits
from sampan.runtime.spec.spec_builder import load_defaults
from sampan.wire.containers import HostSettings, Ulimit

FACTS = HostLimits(cpu_count=2, cpus="0-1")
WEAK = HostLimits(
    capabilities=frozenset(CAPABILITIES) - {"CAP_SYS_RESOURCE"},
    hard_limits={"RLIMIT_NOFILE": 1000},
    oom_score_adj=100,
)


@pytest.mark.parametrize(
    ("asked", "text"),
    [
        ({"Memory": 1024}, "Minimum memory limit allowed is 6MB"),
        ({"MemorySwap": 10 << 20}, "You should always set the Memory limit"),
        ({"Memory": 10 << 20, "MemorySwap": 9 << 20}, "Minimum memoryswap limit"),
        ({"Memory": 10 << 20, "MemoryReservation": 11 << 20}, "memory reservation limit"),
        ({"MemorySwappiness": 101}, "valid memory swappiness range is 0-100"),
        (
            {"NanoCpus": 3_000_000_000},
            "Range of CPUs is from 0.01 to 2.00, as there are only 2 CPUs available",
        ),
        ({"NanoCpus": 1, "CpuPeriod": 5000}, "Conflicting options: Nano CPUs and CPU Period"),
        ({"CpusetCpus": "0-5"}, "Requested CPUs are not available - requested 0-5, available: 0-1"),
        (
            {"CpusetMems": "0,9"},
            "Requested memory nodes are not available - requested 0,9, available: 0",
        ),
        ({"CpusetCpus": "0-99999999999"}, "Requested CPUs are not available"),
        ({"CpusetCpus": "x"}, "Invalid value x for cpuset cpus: invalid format: x"),
        ({"CpusetMems": "1-0"}, "Invalid value 1-0 for cpuset mems: invalid format: 1-0"),
        ({"IOMaximumIOps": 1}, "linux does not support Maximum IO Bandwidth"),
        ({"CpuPeriod": 10}, "CPU cfs period can not be less than 1ms"),
        ({"BlkioWeight": 5}, "Range of blkio weight is from 10 to 1000"),
        ({"CapAdd": ["NOSUCH"]}, 'invalid CapAdd: unknown capability: "CAP_NOSUCH"'),
        ({"CapDrop": ["NOSUCH"]}, 'invalid CapDrop: unknown capability: "CAP_NOSUCH"'),
        ({"Ulimits": [Ulimit(Name="x", Soft=1, Hard=1)]}, "invalid ulimit type: x"),
        ({"Ulimits": [Ulimit(Name="nofile", Soft=2, Hard=1)]}, "ulimit soft limit must"),
        ({"DeviceCgroupRules": ["c 1"]}, "invalid device cgroup rule format: 'c 1'"),
        (
            {"Annotations": {"run.oci.delegate-cgroup": "../../../tmp"}},
            "invalid annotation run.oci.delegate-cgroup",
        ),
        ({"ShmSize": -1}, "SHM size can not be less than 0"),
    ],
)
def test_invalid_limits_are_refused_with_docker_messages(asked, text):
    with pytest.raises(InvalidArgument) as failure:
        limits.check_host_settings(HostSettings(**asked), FACTS)
    assert text in failure.value.message


def test_valid_limits_are_accepted():
    host = HostSettings(Memory=64 << 20, MemorySwap=-1, NanoCpus=2_000_000_000, PidsLimit=-1)
    assert limits.check_host_settings(host, FACTS) == []


def test_windows_only_limits_are_reported():
    told = limits.check_host_settings(HostSettings(CpuPercent=5, CpuCount=1), FACTS)
    assert [text.partition(".")[0] for text in told] == [
        "linux does not support CPU percent",
        "linux does not support CPU count",
    ]


def test_disabling_the_oom_killer_warns():
    assert (
        "no memory limit" in limits.check_host_settings(HostSettings(OomKillDisable=True), FACTS)[0]
    )


def test_swap_is_twice_the_memory_unless_given():
    assert limits.fill_defaults(HostSettings(Memory=10 << 20)).MemorySwap == 20 << 20
    assert limits.fill_defaults(HostSettings(Memory=10 << 20, MemorySwap=-1)).MemorySwap == -1


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        (HostSettings(), 0xA80425FB),
        (HostSettings(CapDrop=["ALL"]), 0),
        (HostSettings(CapDrop=["ALL"], CapAdd=["CHOWN"]), 1),
        (HostSettings(CapAdd=["sys_admin"]), 0xA82425FB),
        (HostSettings(CapDrop=["CAP_CHOWN"]), 0xA80425FA),
        (HostSettings(CapAdd=["ALL"]), (1 << len(CAPABILITIES)) - 1),
        (HostSettings(CapAdd=["ALL"], CapDrop=["CHOWN"]), (1 << len(CAPABILITIES)) - 2),
        (HostSettings(Privileged=True), (1 << len(CAPABILITIES)) - 1),
    ],
)
def test_capability_sets_match_docker(host, expected):
    names = limits.choose_capabilities(host, FACTS, load_defaults()["capabilities"])
    assert sum(1 << CAPABILITIES.index(name) for name in names) == expected


def test_no_container_gets_a_capability_that_the_daemon_does_not_have():
    assert "CAP_SYS_RESOURCE" not in limits.choose_capabilities(HostSettings(Privileged=True), WEAK)


def test_rlimits_are_clamped_to_the_available_maximum():
    asked = [Ulimit(Name="nofile", Soft=500, Hard=5000), Ulimit(Name="core", Soft=-1, Hard=-1)]
    unlimited = 2**64 - 1
    assert limits.build_rlimits(asked, WEAK) == [
        {"type": "RLIMIT_NOFILE", "soft": 500, "hard": 1000},
        {"type": "RLIMIT_CORE", "soft": unlimited, "hard": unlimited},
    ]
    assert limits.build_rlimits(asked[:1], FACTS)[0]["hard"] == 5000
    (warning,) = limits.check_host_settings(HostSettings(Ulimits=asked), WEAK)
    assert "ulimit nofile is lowered from 500:5000 to 500:1000" in warning
    assert limits.check_host_settings(HostSettings(Ulimits=asked), FACTS) == []


def test_oom_score_is_not_lowered_without_the_privilege():
    assert limits.choose_oom_score_adj(HostSettings(OomScoreAdj=-5), WEAK) == 100
    assert limits.choose_oom_score_adj(HostSettings(OomScoreAdj=500), WEAK) == 500
    assert limits.choose_oom_score_adj(HostSettings(OomScoreAdj=-5), FACTS) == -5


@pytest.mark.parametrize(
    ("asked", "cpu"),
    [
        (
            {"NanoCpus": 5 * 10**8, "CpuShares": 512},
            {"shares": 512, "quota": 50000, "period": 100000},
        ),
        ({"CpuShares": 1}, {"shares": 2}),
        ({"CpuShares": 512}, {"shares": 512}),
        ({"CpuShares": 1 << 20}, {"shares": 1 << 18}),
        ({"CpuQuota": -1}, None),
        ({}, None),
    ],
)
def test_cpu_limits_are_written_in_the_kernels_units_and_range(asked, cpu):
    assert limits.build_resources(HostSettings(**asked), FACTS) == ({"cpu": cpu} if cpu else {})


def test_limits_that_the_kernel_does_not_support_are_dropped_with_a_warning():
    host = HostSettings(BlkioWeight=5, CpuRealtimePeriod=1, CpuRealtimeRuntime=1, CpuShares=4)
    facts = HostLimits(
        unsupported=frozenset({"BlkioWeight", "CpuRealtimePeriod", "CpuRealtimeRuntime"})
    )
    assert [text.partition(".")[0] for text in limits.check_host_settings(host, facts)] == [
        "Your kernel does not support CPU real-time scheduler",
        "Your kernel does not support Block I/O weight or the cgroup is not mounted",
    ]
    assert limits.build_resources(host, facts) == {"cpu": {"shares": 4}}

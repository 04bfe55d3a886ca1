import pytest

from sampan.errors import Internal
from sampan.linux.cgroups import CgroupLimits, DeviceLimit
from sampan.runtime.spec.scope_limits import update_scope_limits
from sampan.runtime.spec.scope_properties import INFINITY, build_scope_annotations, list_properties
from support.programs import write_script

SCOPE = "/system.slice/docker-1f.scope"
CHANGE = CgroupLimits(pids=20, cpuset_cpus="8")


@pytest.fixture
def busctl(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return tmp_path / "busctl"


def test_limits_are_set_on_the_scope_unit(busctl):
    told = busctl.with_name("told")
    write_script(busctl, f'echo "$@" >> {told}')
    update_scope_limits(SCOPE, CHANGE)
    update_scope_limits("/sampan/1f", CHANGE)
    said = "SetUnitProperties sba(sv) docker-1f.scope true 2 AllowedCPUs ay 2 0 1 TasksMax t 20\n"
    assert told.read_text().endswith(said)
    assert told.read_text().count("\n") == 1


def test_a_refusal_is_passed_on(busctl):
    write_script(busctl, "echo No such unit >&2; exit 1")
    with pytest.raises(Internal, match="systemd: No such unit"):
        update_scope_limits(SCOPE, CHANGE)


def test_systemd_has_names_and_units_of_its_own():
    def convert(**limits):
        return list_properties(CgroupLimits(**limits))

    memory = convert(memory_bytes=64 << 20, memory_swap_bytes=-1)
    assert memory == {"MemoryMax": 64 << 20, "MemorySwapMax": INFINITY}
    cpu = convert(cpu_quota_us=12345, cpu_period_us=50000, cpu_shares=1024)
    assert cpu == {"CPUQuotaPerSecUSec": 250000, "CPUQuotaPeriodUSec": 50000, "CPUWeight": 100}
    assert convert(cpu_quota_us=-1) == {"CPUQuotaPerSecUSec": INFINITY, "CPUQuotaPeriodUSec": 10**5}
    assert convert(cpuset_cpus="0-2,9") == {"AllowedCPUs": b"\x07\x02"}
    assert convert(devices=(DeviceLimit("rbps", 8, 0, 5),)) == {}


def test_a_start_sets_all_limits_including_unlimited_ones():
    memory = {"limit": 64 << 20, "swap": 128 << 20}
    assert build_scope_annotations(
        {"memory": memory, "cpu": {"cpus": "0"}, "pids": {"limit": 5}}
    ) == {
        "org.systemd.property.MemoryMax": f"uint64 {64 << 20}",
        "org.systemd.property.MemorySwapMax": f"uint64 {64 << 20}",
        "org.systemd.property.TasksMax": "uint64 5",
    }
    assert build_scope_annotations({}) == {"org.systemd.property.TasksMax": f"uint64 {INFINITY}"}

import pytest

from programs import write_script
from sampan.errors import Internal
from sampan.linux.cgroups import CgroupLimits
from sampan.runtime.spec.scope_limits import tell_systemd

SCOPE = "/system.slice/docker-1f.scope"
CHANGE = CgroupLimits(pids=20, cpuset_cpus="8")


@pytest.fixture
def busctl(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    return tmp_path / "busctl"


def test_the_unit_of_the_scope_is_told(busctl):
    told = busctl.with_name("told")
    write_script(busctl, f'echo "$@" >> {told}')
    tell_systemd(SCOPE, CHANGE)
    tell_systemd("/sampan/1f", CHANGE)
    said = "SetUnitProperties sba(sv) docker-1f.scope true 2 AllowedCPUs ay 2 0 1 TasksMax t 20\n"
    assert told.read_text().endswith(said)
    assert told.read_text().count("\n") == 1


def test_a_refusal_is_passed_on(busctl):
    write_script(busctl, "echo No such unit >&2; exit 1")
    with pytest.raises(Internal, match="systemd: No such unit"):
        tell_systemd(SCOPE, CHANGE)

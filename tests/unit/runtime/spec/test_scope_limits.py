import os

import pytest

from sampan.errors import Internal
from sampan.linux.cgroups import CgroupLimits
from sampan.runtime.spec.scope_limits import tell_systemd

SCOPE = "/system.slice/docker-1f.scope"
CHANGE = CgroupLimits(pids=20, cpuset_cpus="8")


@pytest.fixture
def bus(tmp_path, monkeypatch):
    """A busctl that writes down what it was told, and ends with the status given."""

    def install(status=0):
        program, told = tmp_path / "busctl", tmp_path / "told"
        program.write_text(f'#!/bin/sh\necho "$@" >> {told}\necho No such unit >&2\nexit {status}')
        program.chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
        return told

    return install


def test_the_unit_of_the_scope_is_told(bus):
    told = bus()
    tell_systemd(SCOPE, CHANGE)
    tell_systemd("/sampan/1f", CHANGE)
    said = "SetUnitProperties sba(sv) docker-1f.scope true 2 AllowedCPUs ay 2 0 1 TasksMax t 20\n"
    assert told.read_text().endswith(said)
    assert told.read_text().count("\n") == 1


def test_a_refusal_is_passed_on(bus):
    bus(status=1)
    with pytest.raises(Internal, match="systemd: No such unit"):
        tell_systemd(SCOPE, CHANGE)

from types import SimpleNamespace

import pytest

from sampan.engine.containers.spec.user_namespace import (
    NO_REMAPPING,
    Remapping,
    UserNamespaceConflict,
)
from sampan.wire.containers import HostSettings

USERNS = SimpleNamespace(get_id_map="ids")
FORBIDDEN = [{"Privileged": True}, {"NetworkMode": "host"}, {"PidMode": "host"}]


def test_containers_get_the_user_namespace_unless_they_request_userns_host():
    remapping = Remapping(USERNS)
    assert remapping.get_userns(HostSettings()) is USERNS
    assert remapping.get_userns(HostSettings(UsernsMode="host")) is None
    assert NO_REMAPPING.get_userns(HostSettings()) is None


@pytest.mark.parametrize("settings", FORBIDDEN)
def test_options_that_need_the_host_userns_are_refused_but_existing_containers_run(settings):
    remapping = Remapping(USERNS)
    with pytest.raises(UserNamespaceConflict):
        remapping.check(HostSettings(**settings))
    assert remapping.get_userns(HostSettings(**settings)) is None
    remapping.check(HostSettings(**settings, UsernsMode="host"))
    NO_REMAPPING.check(HostSettings(**settings))


def test_writable_cgroups_are_refused():
    with pytest.raises(UserNamespaceConflict, match="WritableCgroups"):
        Remapping(USERNS).check(HostSettings(SecurityOpt=["writable-cgroups=true"]))

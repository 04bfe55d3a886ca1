"""Which dependants an automatic update restarts, and which it leaves to the reconnector."""

from types import SimpleNamespace

import pytest

from sampan.engine.auto_updates.installer import list_dependents_to_restart
from sampan.engine.containers.record import NetworkShare, RunState
from sampan.wire.containers import HostSettings


@pytest.mark.parametrize("mode", ["PidMode", "IpcMode"])
@pytest.mark.parametrize(("owner", "expected"), [("db", []), ("app", ["side"])])
def test_a_sidecar_is_restarted_with_each_dependency_except_its_namespace_owner(
    mode, owner, expected
):
    updated = SimpleNamespace(name="db")
    sharer = SimpleNamespace(
        id="side",
        state=RunState(pid=7),
        replacement=None,
        host=HostSettings(**{mode: f"container:{owner}"}),
        share=NetworkShare((owner,)),
    )
    project = SimpleNamespace(list_restarted_with=lambda _: [sharer])
    assert [
        container.id for container in list_dependents_to_restart(project, [updated])
    ] == expected

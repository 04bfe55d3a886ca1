"""Which dependants an automatic update restarts, and which it leaves to the reconnector."""

import asyncio
from types import SimpleNamespace

import pytest

from sampan.engine.auto_updates.installer import Installer
from sampan.engine.containers.record import NetworkShare
from sampan.wire.containers import HostSettings


@pytest.mark.parametrize("mode", ["PidMode", "IpcMode"])
@pytest.mark.parametrize(("owner", "expected"), [("db", []), ("app", ["side"])])
def test_a_sharer_is_restarted_with_each_dependency_but_its_owner(mode, owner, expected):
    updated = SimpleNamespace(name="db", state=SimpleNamespace(started_ns=2))
    sharer = SimpleNamespace(
        id="side",
        state=SimpleNamespace(started_ns=1),
        host=HostSettings(**{mode: f"container:{owner}"}),
        share=NetworkShare((owner,)),
    )
    restarted = []

    async def restart(identifier):
        restarted.append(identifier)

    installer = SimpleNamespace(
        _find_running={"db": updated, "side": sharer}.get,
        read_project=lambda _: SimpleNamespace(list_restarted_with=lambda _: [sharer]),
        replacer=SimpleNamespace(stopper=SimpleNamespace(restart=restart)),
    )
    asyncio.run(Installer.restart_dependants(installer, "db", since_ns=0))
    assert restarted == expected

"""A second deploy is refused only while the first one is seen to go on."""

import asyncio
from types import SimpleNamespace

import pytest

from sampan.engine.updates import rivals
from sampan.engine.updates.rivals import ChangeGoesOn, RivalChanges
from sampan.server.routers.updates import UpdateRouter
from sampan.wire.replacement import DataRollbackRequest
from unit.engine.containers.samples import container

SHOP = {"com.docker.compose.project": "shop"}


@pytest.fixture
def web():
    return container("web", Labels=SHOP)


async def begin(shared, web):
    await shared["registry"].add(web)
    changes = RivalChanges(**shared)
    async with changes.beginning("shop", [web.id]):
        with pytest.raises(ChangeGoesOn):
            await changes.check_none("shop", [web.id])
    return changes


async def test_a_change_that_moves_on_refuses_the_second(shared, registry, web):
    changes = await begin(shared, web)
    second = asyncio.ensure_future(changes.check_none("shop", [web.id]))
    await asyncio.sleep(0)
    await registry.add(container("migrate", Labels=SHOP))
    with pytest.raises(ChangeGoesOn):
        await second


async def test_a_change_that_stands_still_gives_way(shared, web, monkeypatch):
    changes = await begin(shared, web)
    monkeypatch.setattr(rivals, "WATCH_S", 0.01)
    await changes.check_none("shop", [web.id])
    with pytest.raises(ChangeGoesOn):
        await changes.check_none("shop", ["a container that was replaced since the plan"])


async def test_no_data_return_while_a_deploy_takes_its_snapshots(shared, registry, web):
    await registry.add(web)
    router = UpdateRouter(replacer=None, rollback=None, rivals=RivalChanges(**shared))
    asked = DataRollbackRequest(Changes={web.id: 1}, Replaced=[web.id])
    async with router.rivals.beginning("shop", [web.id]):
        with pytest.raises(ChangeGoesOn):
            await router.return_data(SimpleNamespace(subject="shop"), asked)

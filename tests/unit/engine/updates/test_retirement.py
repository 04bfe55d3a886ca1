from unittest.mock import AsyncMock

from sampan.engine.containers.record import RunState
from sampan.engine.updates.retirement import Retirement, StopOptions
from unit.engine.containers.samples import container


async def test_an_old_container_that_had_crashed_is_not_reported_as_killed(shared, registry):
    old = container("web", state=RunState(restarting=True, exit_code=137))
    await registry.add(old)
    parts = ("stopper", "remover", "bundles", "histories", "changed_data")
    listener = AsyncMock()
    await Retirement(**shared, **dict.fromkeys(parts, AsyncMock())).stop(
        old, StopOptions(listener=listener)
    )
    listener.assert_not_awaited()

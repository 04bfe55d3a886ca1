"""Overlapping freezes of one container."""

import asyncio

from sampan.engine.containers.claims.freeze import Freezes
from sampan.engine.containers.record import RunState
from sampan.errors import Unavailable
from unit.engine.containers.samples import container


class FakeTask:
    """A running container whose first pause fails."""

    def __init__(self):
        self.pauses = 0

    async def pause(self, **_options):
        self.pauses += 1
        if self.pauses == 1:
            raise Unavailable("the monitor does not respond")

    async def resume(self):
        pass

    async def wait(self):
        await asyncio.Event().wait()


async def test_a_failed_pause_invalidates_overlapping_holds_but_not_later_ones(registry):
    database = container("db", state=RunState(pid=7, started_ns=1))
    await registry.add(database)
    freezes = Freezes(registry, {database.id: FakeTask()})
    async with freezes.hold(lambda _: True) as first, freezes.hold(lambda _: True) as second:
        assert first.failure == second.failure == "db couldn't be paused"
    async with freezes.hold(lambda _: True) as later:
        assert not later.failure

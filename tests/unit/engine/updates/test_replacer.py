import asyncio
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import (
    ROLE_RETIRED,
    ROLE_START_FIRST,
    MountPoint,
    ReplacementState,
    RunState,
)
from sampan.engine.containers.run.restart_policy import RestartManager
from sampan.engine.updates.replacer import ReplaceOptions, Replacer
from sampan.errors import Conflict, Unavailable
from unit.engine.containers.samples import container

PARTS = [
    "creator",
    "starter",
    "stopper",
    "remover",
    "undoer",
    "retirement",
    "data",
    "histories",
    "watch",
    "cutover",
    "gate",
    "requests",
]


async def test_a_successor_waits_for_an_earlier_version_that_drains_on_its_data(
    shared, registry, tmp_path
):
    mounts = (MountPoint("bind", "/d", source=str(tmp_path)),)
    old = container("web", state=RunState(pid=7))
    draining = container("first", state=RunState(pid=8), mounts=mounts)
    draining = replace(draining, replacement=ReplacementState(ROLE_RETIRED, old.id, "web"))
    new = replace(
        container("third", mounts=mounts),
        replacement=ReplacementState(ROLE_START_FIRST, old.id, "web"),
    )
    await registry.add(old, draining, new)
    shared["live"].tasks[draining.id] = object()
    replacer = Replacer(**shared, **{part: AsyncMock() for part in PARTS})
    replacer.histories.is_rolled_back = lambda _: False
    replacer.watch.probe_old.return_value = {}
    starting = asyncio.create_task(replacer._start(old, new, ReplaceOptions()))
    await asyncio.wait([starting], timeout=0.3)
    replacer.starter.start.assert_not_awaited()
    del shared["live"].tasks[draining.id]
    shared["live"].starts.wake_waiters()
    await starting
    replacer.starter.start.assert_awaited_once_with(new.id)


@pytest.mark.parametrize(("starts_again", "error"), [(True, Conflict), (False, Unavailable)])
async def test_a_restart_of_the_old_container_is_no_shutdown(shared, starts_again, error):
    old = container("web")
    new = replace(container("new"), replacement=ReplacementState(ROLE_START_FIRST, old.id, "web"))
    replacer = Replacer(**shared, **{part: AsyncMock() for part in PARTS})
    replacer.stopper.restarts = RestartManager()
    replacer.stopper.restarts.suspend(old.id, will_restart=starts_again)
    replacer.undoer.undo.return_value = Conflict("undone")
    with pytest.raises(error):
        await replacer._complete_or_undo(
            new, AsyncMock(side_effect=Conflict("exited")), ReplaceOptions()
        )

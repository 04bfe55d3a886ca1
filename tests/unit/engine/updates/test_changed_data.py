from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sampan.engine.updates.changed_data import ChangedData
from sampan.wire.replacement import DataOutcome, DataResult, FailedUpdate, ProjectChange
from unit.engine.containers.samples import container


def fail(old, snapshot, *, is_returned=False):
    outcome = DataOutcome(Place="/srv", Result=DataResult.CHANGED, Snapshot=snapshot)
    failure = FailedUpdate(Service="web", Id=old.id, Reason="", Data=[outcome], IsProblem=True)
    return ProjectChange(
        Number=1, Time=0, Command="up", Replaced=[], Failed=[failure], DataReturned=is_returned
    )


@pytest.mark.parametrize(("is_returned", "spared"), [(False, {"first", "second"}), (True, set())])
async def test_a_problem_and_its_snapshots_last_until_the_data_are_returned(
    shared, registry, is_returned, spared
):
    await registry.add(old := container("web"))
    changes = [fail(container("gone"), "other"), fail(old, "first")]
    changes.append(fail(old, "second", is_returned=is_returned))
    histories = SimpleNamespace(list_all_changes=lambda: changes, data=AsyncMock())
    changed = ChangedData(**shared, histories=histories)
    await changed.expire_snapshots()
    histories.data.expire.assert_awaited_once_with(spared=spared)
    commands = [problem.command for problem in await changed.find_problems()]
    assert commands == ([] if is_returned else ["sampan updates rollback --with-data web"])

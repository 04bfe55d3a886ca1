from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from sampan.engine.updates.changed_data import ChangedData
from sampan.engine.updates.outcomes import merge_outcomes
from sampan.wire.projects.replacement import DataOutcome, DataResult, FailedUpdate


def make(result, snapshot=""):
    return DataOutcome(Place="/srv", Result=result, Snapshot=snapshot)


async def test_the_snapshots_of_an_open_problem_do_not_expire(shared):
    changed = [make(DataResult.CHANGED, "first"), make(DataResult.REVERTED, "replaced")]
    failure = FailedUpdate(Service="web", Reason="", Data=changed, IsProblem=True)
    histories = SimpleNamespace(
        list_keys=list, list_unresolved_failures=lambda: {"site": [failure]}, data=AsyncMock()
    )
    await ChangedData(**shared, histories=histories).expire_snapshots()
    histories.data.expire.assert_awaited_once_with(retained={"first"})


@pytest.mark.parametrize("later", list(DataResult))
def test_the_snapshot_from_before_the_first_failure_is_used(later):
    first = make(DataResult.CHANGED, "first")
    assert merge_outcomes([first], [make(later, "second")]) == [first]
    assert merge_outcomes([first], []) == [first]

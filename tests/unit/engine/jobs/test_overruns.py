"""A run that keeps the next ones from starting is reported."""

import pytest

from unit.engine.jobs.test_service import every_ten_minutes, world  # noqa: F401 - a fixture

pytestmark = pytest.mark.anyio


async def test_a_job_that_hangs_is_reported_once_and_closed_by_its_success(world):  # noqa: F811
    await world.add(every_ten_minutes())
    notes = world.jobs._deps.events.notes
    for minute in (10, 19, 21):
        await world.go_to(minute)
    assert not notes
    for minute in (23, 45):
        await world.go_to(minute)
    await world.exit()
    told = [(note.event.action, note.event.attributes.get("what")) for note in notes]
    assert told == [("open", "was skipped"), ("close", None)]

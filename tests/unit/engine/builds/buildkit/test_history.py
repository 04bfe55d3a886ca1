"""Records of builds that have been."""

import pytest

from sampan.engine.builds.buildkit import history as module
from sampan.engine.builds.buildkit.history import BuildHistory, BuildRecordNotFound, FinishedBuild
from sampan.lib.concurrency.workers import Workers
from sampan.wire.buildkit.common import Code, Status, Timestamp
from sampan.wire.buildkit.control import StatusResponse, VertexLog, VertexRecord
from sampan.wire.buildkit.history import HistoryEventType, HistoryRecord

UPDATES = [
    StatusResponse(vertexes=[VertexRecord("a", cached=True), VertexRecord("b")]),
    StatusResponse(vertexes=[VertexRecord("a", cached=True, completed=Timestamp(1))]),
    StatusResponse(logs=[VertexLog("b", msg=b"hello\n")]),
]


@pytest.fixture
def history(tmp_path):
    history = BuildHistory(tmp_path / "history", Workers())
    history.remove_incomplete()
    return history


async def build(history, reference, **how):
    record = HistoryRecord(Ref=reference, FrontendAttrs={"filename": "x"})
    history.record_start(record)
    await history.record_finish(FinishedBuild(record=record, updates=UPDATES, **how))


async def listed(history, **how):
    return [(event.type, event.record.Ref) async for event in history.listen(**how)]


async def test_a_build_and_its_log_are_stored(history):
    await build(history, "a", error=Status(Code.UNKNOWN, "broken"))
    [event] = [event async for event in history.listen(reference="a")]
    record = event.record
    steps = (record.numTotalSteps, record.numCompletedSteps, record.numCachedSteps)
    assert steps == (2, 1, 1)
    assert record.error.message == "broken"
    assert await history.read_log("a") == UPDATES
    assert history.find_blob(record.logs.digest).stat().st_size == record.logs.size
    assert history.find_blob("../../x") is None


async def test_running_builds_come_first(history):
    await build(history, "old")
    await build(history, "new")
    history.record_start(HistoryRecord(Ref="running"))
    complete = HistoryEventType.COMPLETE
    running = (HistoryEventType.STARTED, "running")
    assert await listed(history) == [running, (complete, "new"), (complete, "old")]
    assert await listed(history, limit=1) == [running, (complete, "new")]
    assert await listed(history, active=True) == [running]


async def test_old_records_are_deleted_unless_pinned(history, monkeypatch):
    monkeypatch.setattr(module, "MAX_RECORDS", 2)
    await build(history, "pinned")
    await history.pin("pinned", pinned=True)
    for name in ("a", "b", "c"):
        await build(history, name)
    assert [name for _, name in await listed(history)] == ["c", "b", "pinned"]
    await history.remove("c")
    with pytest.raises(BuildRecordNotFound, match="record c not found"):
        await history.remove("c")
    with pytest.raises(BuildRecordNotFound):
        await history.read_log("a")


async def test_a_password_in_the_address_of_a_context_is_not_kept(history):
    record = HistoryRecord(Ref="a", FrontendAttrs={"context": "https://ann:pw@host/x.git"})
    history.record_start(record)
    await history.record_finish(FinishedBuild(record=record, updates=[]))
    [event] = [event async for event in history.listen()]
    assert event.record.FrontendAttrs == {"context": "https://xxxxx:xxxxx@host/x.git"}

"""Which story a name leads to."""

import pytest

from sampan.errors import InvalidArgument
from sampan.recorder.event_translator import FactEntry
from sampan.recorder.names import NothingRecorded, resolve_subject
from sampan.wire.recorder.records import RecordedFact
from unit.recorder.recorders import open_recorder

FACTS = {"shop/web": "exited", "shop/db": "started", "blog/db": "started", "job shop.tidy": "other"}


async def record(recorder):
    for moment, (subject, kind) in enumerate(FACTS.items(), 1):
        recorder._apply_entry(
            FactEntry(RecordedFact(Subject=subject, Kind=kind, Time=moment, What=kind))
        )
    await recorder.flush()


async def test_a_project_a_job_and_a_near_name_are_found(shared):
    async with open_recorder(shared) as recorder:
        await record(recorder)
        store = recorder.journal.store
        results = [resolve_subject(store, (), text) for text in ("web", "shop", "tidy")]
        assert results == ["shop/web", "shop/", "job shop.tidy"]
        with pytest.raises(InvalidArgument, match="blog/db or shop/db"):
            resolve_subject(store, (), "db")
        with pytest.raises(NothingRecorded, match="did you mean web"):
            resolve_subject(store, (), "wbe")


async def test_a_service_comes_before_a_problem_that_is_named_after_it(shared):
    async with open_recorder(shared) as recorder:
        fact = RecordedFact(Subject="data of shop/web", Kind="other", Time=1, What="changed")
        recorder._apply_entry(FactEntry(fact))
        await record(recorder)
        assert resolve_subject(recorder.journal.store, (), "web") == "shop/web"


async def test_a_project_timeline_begins_with_its_problem_and_has_all_its_facts(shared):
    async with open_recorder(shared) as recorder:
        await record(recorder)
        story = await recorder.open_timelines().build("shop/")
    assert (story.Subject, story.Headline.Subject, story.IsOpen) == ("shop", "shop/web", True)
    assert [fact.Subject for fact in story.Facts] == ["shop/web", "shop/db"]

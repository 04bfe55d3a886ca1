"""The crashes of a service's tasks don't hide its failed update."""

import msgspec
import pytest

from sampan.cli.commands.recorder.status import _format_timeline
from sampan.recorder.event_translator import EventTranslator, FactEntry
from sampan.recorder.problems import Problems
from sampan.recorder.settings import parse_recorder_settings
from sampan.wire.recorder.records import RecordedFact

FAILURE = "update rolled back"


def make_crash(task="web.1"):
    fact = RecordedFact(Subject="web", Kind="exited", Time=0, What="exited", Container=task)
    return FactEntry(fact)


@pytest.fixture
def failure(shared):
    events = shared["events"]
    events.record_note(
        "service", "update_failed", "web", None, what="failed to update", detail=FAILURE
    )
    return EventTranslator(lambda *_: None, lambda *_: False).translate(events.notes.pop())


async def test_a_failed_update_is_announced_even_after_a_crash_alert(failure):
    problems = Problems(parse_recorder_settings({}))
    problems.apply(make_crash(), 0)
    problems.announce_due(5)
    problems.apply(failure, 10)
    assert [fact.What for fact in problems.announce_due(15)] == ["failed to update"]
    problems.apply(make_crash(), 20)
    assert problems.announce_due(30) == []


async def test_a_later_crash_and_its_resolution_mention_the_failed_update(failure):
    problems = Problems(parse_recorder_settings({}))
    problems.apply(failure, 0)
    problems.apply(make_crash(), 1)
    [alert] = problems.announce_due(5)
    assert FAILURE in alert.Text
    problems.resolve_recovered([], {"web": None}, 10)
    [end] = problems.resolve_recovered([], {"web": None}, 1000)
    assert FAILURE in end.Problem.Text


async def test_the_timeline_names_the_service_between_its_tasks(failure):
    facts = [entry.fact for entry in (make_crash("web.1"), make_crash("web.2"), failure)]
    assert "web failed to update" in _format_timeline("web", msgspec.to_builtins(facts))[-1]

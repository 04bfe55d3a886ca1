"""When problems begin and end, and which fact heads a story."""

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import RunState
from sampan.errors import InvalidArgument
from sampan.recorder.event_translator import FactEntry
from sampan.recorder.problems import Problems
from sampan.recorder.settings import parse_recorder_settings
from sampan.recorder.timeline import choose_headline
from sampan.wire.recorder.records import RecordedFact
from unit.engine.containers.samples import container

RUNS = container(state=RunState(pid=1, started_ns=1))
DEAD = container(state=RunState(exit_code=1, started_ns=1, finished_ns=10**12))


def fact(kind, at_s=0.0, what="did", **more):
    return RecordedFact(Subject="box", Kind=kind, Time=at_s, What=what, **more)


def make_problems(*kinds):
    problems = Problems(parse_recorder_settings({}))
    for kind in kinds:
        problems.apply(FactEntry(fact(kind)), 0)
    return problems


def test_a_crash_loop_is_one_problem_that_resolves_after_five_stable_minutes():
    problems = make_problems("exited", "started", "oom", "started", "exited")
    assert problems.announce_due(1) == []
    assert [fact.Kind for fact in problems.announce_due(5)] == ["crash-loop"]
    assert problems.resolve_recovered([RUNS], None, 10) == []
    problems.apply(FactEntry(fact("exited")), 300)
    assert problems.announce_due(310) == problems.resolve_recovered([RUNS], None, 310) == []
    assert problems.resolve_recovered([RUNS], None, 609) == []
    assert [fact.What for fact in problems.resolve_recovered([RUNS], None, 610)] == ["recovered"]
    assert problems.open == {}


def test_a_running_replica_does_not_make_up_for_a_dead_one():
    problems = make_problems("exited")
    problems.announce_due(5)
    assert [problems.resolve_recovered([RUNS, DEAD], None, now_s) for now_s in (10, 1000)] == [
        [],
        [],
    ]


@pytest.mark.parametrize(("reaction", "ends"), [("none", ["was found stopped"]), ("stop", [])])
def test_a_user_stop_whose_record_was_lost_resolves_the_problem(reaction, ends):
    state = RunState(exit_code=1, started_ns=1, manually_stopped=True)
    stopped = container(state=state, Labels={"org.sampan.health-on-failure": reaction})
    problems = make_problems("unhealthy")
    problems.announce_due(5)
    assert problems.resolve_recovered([stopped], None, 10) == []
    assert [fact.What for fact in problems.resolve_recovered([stopped], None, 70)] == ends


def test_the_gap_during_a_recreation_is_not_treated_as_a_removal():
    problems = make_problems("exited", "removed")
    problems.announce_due(5)
    assert problems.resolve_recovered([], None, 10) == []
    problems.apply(FactEntry(fact("started")), 20)
    assert [problems.resolve_recovered([RUNS], None, now_s) for now_s in (25, 100)] == [[], []]


def test_a_component_problem_is_recorded_once_and_resolved_only_by_that_component():
    problems = make_problems("failed")
    assert not problems.apply(FactEntry(fact("failed", 60)), 60)
    assert len(problems.announce_due(60)) == 1
    assert (
        problems.resolve_recovered([], None, 100)
        == problems.resolve_recovered([], None, 9999)
        == []
    )
    assert not problems.apply(FactEntry(fact("succeeded", what="was renewed")), 0)
    assert [fact.What for fact in problems.resolve_reported()] == ["was renewed"]


@pytest.mark.parametrize(
    ("kinds", "oldest_s", "chosen"),
    [
        ("started oom started recovered created started", 0, "oom"),
        ("started oom started recovered created started", 99, "started"),
        ("oom started recovered stopped", 0, "stopped"),
        ("exited stopped over", 0, "exited"),
        ("exited exited recovered exited", 0, "exited"),
        ("updated stopped updated", 0, "updated"),
        ("stopped updated started healthy", 0, "updated"),
    ],
)
def test_the_headline_is_the_last_failure_unless_it_is_outdated(kinds, oldest_s, chosen):
    told = [
        fact("over", at_s, kind, Ending=kind, Problem=fact("oom", at_s - 2))
        if kind == "recovered"
        else fact(kind, at_s)
        for at_s, kind in enumerate(kinds.split())
    ]
    assert choose_headline(told, oldest_s).Kind == chosen


@pytest.mark.parametrize("setting", [{"max": "1m"}, {"keep": "long"}, {"calm": "0"}, {"kep": "1h"}])
def test_a_wrong_setting_is_refused_by_name(setting):
    with pytest.raises(InvalidArgument, match=f"recorder setting {next(iter(setting))}="):
        parse_recorder_settings(setting)


def test_settings_are_read_as_people_write_them():
    assert parse_recorder_settings({"keep": "7 days", "max": "20MB"}).keep_s == 7 * 86400
    assert parse_recorder_settings({"keep": "0"}).keep_s == 0


def list_announced(problems, *entries):
    """Return what is announced after each of the facts."""
    announced = []
    for entry in entries:
        problems.apply(entry if isinstance(entry, FactEntry) else FactEntry(entry), 0)
        announced.append([due.What for due in problems.announce_due(999, 1000)])
    return announced


def test_a_more_severe_problem_sends_a_new_alert_and_a_less_severe_one_does_not():
    kinds = "update-failed", "memory", "unhealthy", "exited", "unhealthy", "oom"
    told = list_announced(make_problems(), *(fact(kind, what=kind) for kind in kinds))
    assert told == [["update-failed"], [], ["unhealthy"], ["exited"], [], []]
    down = FactEntry(fact("update-failed"), is_down=True)
    assert list_announced(make_problems(), fact("update-failed"), down) == [["did"], ["did"]]


@pytest.mark.parametrize(("end_s", "told"), [(20, []), (3600, ["did"])])
def test_a_kill_right_after_out_of_memory_sends_no_second_alert(end_s, told):
    assert list_announced(make_problems(), fact("memory"), fact("oom", end_s)) == [["did"], told]


def test_each_kind_of_component_failure_is_reported_once():
    words = "was left incomplete", "was left incomplete", "failed", "was left incomplete"
    told = list_announced(make_problems(), *(fact("failed", what=what) for what in words))
    assert told == [["was left incomplete"], [], ["failed"], []]


def test_an_open_problem_is_repeated_once_a_day_unless_it_is_dismissed():
    problems = make_problems()
    list_announced(problems, fact("exited"))
    hours = [hour for hour in range(60) if problems.remind_due(1000 + hour * 3600)]
    assert hours == [24, 48]
    problems.dismiss("box", "root")
    assert (problems.list_visible(), problems.remind_due(10**7)) == ({}, [])
    assert list_announced(problems, fact("exited")) == [["did"]]
    assert list(problems.list_visible()) == ["box"]


def test_a_dismissed_finding_remains_hidden_and_resolves_without_an_alert():
    problems = make_problems()
    entry = FactEntry(fact("failed"), watch="disks")
    list_announced(problems, entry)
    problems.dismiss("box", "root")
    assert list_announced(problems, entry, fact("succeeded")) == [[], []]
    assert problems.resolve_reported() == []
    assert list_announced(problems, entry) == [["did"]]


@pytest.mark.parametrize(
    ("members", "held"), [([RUNS], ["box"]), ([container(state=RunState(1, paused=True))], [])]
)
def test_time_alone_resolves_nothing(members, held):
    problems = make_problems("exited")
    problems.announce_due(5)
    assert [problems.resolve_recovered(members, None, now_s, held) for now_s in (10, 9999)] == [
        [],
        [],
    ]


@pytest.mark.parametrize("kinds", ["awaited exited", "exited awaited"])
@pytest.mark.parametrize("is_removed", [True, False])
def test_an_awaited_run_is_a_problem_only_if_its_container_is_not_removed(kinds, is_removed):
    problems = make_problems(*kinds.split())
    assert problems.announce_due(30) == []
    if is_removed:
        problems.apply(FactEntry(fact("removed")), 30)
    assert len(problems.announce_due(60)) == len(problems.open) == (not is_removed)


@pytest.mark.parametrize("kind", ["exited", "update-failed"])
def test_a_problem_follows_the_rename_of_the_current_container_of_its_service(kind):
    problems = make_problems()
    problems.apply(FactEntry(fact(kind, ContainerId="another version")), 100)
    renamed = RecordedFact(Subject="crate", Kind="other", Time=1, What="was renamed", Former="box")
    problems.apply(FactEntry(renamed), 101)
    assert list(problems.open) == ["crate"]
    assert problems.announce_due(101) == []
    assert [told.Command for told in problems.announce_due(105)] == ["sampan why crate"]


def test_the_problem_of_a_removed_container_does_not_follow_a_same_named_one():
    problems = make_problems("exited", "removed")
    renamed = fact("other", ContainerId="namesake", Former="box")
    problems.apply(FactEntry(replace(renamed, Subject="crate")), 1)
    assert list(problems.open) == ["box"]


@pytest.mark.parametrize(("ended", "chosen"), [("web-1", "started"), ("web-2", "stopped")])
def test_the_exit_of_a_replaced_container_is_not_a_timeline_headline(ended, chosen):
    told = [
        fact("created", Container="web-1", ContainerId="new"),
        fact("started", Container="web-1", ContainerId="new"),
        fact("stopped", Container=ended, ContainerId="old"),
    ]
    assert choose_headline(told, 0).Kind == chosen


@pytest.mark.parametrize("replacement", ["created", "updated"])
def test_a_crash_loop_is_in_the_past_until_the_replacement_crashes(replacement):
    problems = make_problems("exited", "exited", "exited")

    def describe_after(later):
        problems.apply(FactEntry(later), 0)
        return problems.open["box"].summarize().Text

    assert "is in a crash loop" in describe_after(fact(replacement, Container="another-replica"))
    text = describe_after(fact(replacement))
    assert "was in a crash loop" in text
    assert text.endswith("that container has since been replaced")
    assert "is in a crash loop" in describe_after(fact("exited"))

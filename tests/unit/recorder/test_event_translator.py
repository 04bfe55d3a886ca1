"""What is said of an exit, and whether the owner hears of it."""

import pytest
from msgspec.structs import replace

from sampan.engine.causes import HEALTH_CHECK, Cause
from sampan.engine.containers.record import ROLE_STOP_FIRST, ReplacementState, RunState
from sampan.engine.events import ContainerRunExit, EngineEvent, EventNote
from sampan.recorder.event_translator import EventTranslator, ImageVersion, format_image_change
from sampan.recorder.facts import find_subject, make_command
from sampan.runtime.task_spec import ExitStatus
from sampan.wire.containers import HostSettings
from unit.engine.containers.samples import container

S = 10**9
NOW = 10_000 * S
BOX = container(state=RunState(pid=1, started_ns=NOW - 7200 * S), host=HostSettings(Memory=1 << 28))
ANN = Cause(address="10.0.0.7")


def tell(code, *, sent=None, box=BOX, is_asked=False, **status):
    narrator = EventTranslator(lambda *_: None, lambda *_: False)
    if sent:
        number, age_s, cause = sent
        facts = {"signal": str(number)}
        kill = EngineEvent("container", "kill", box.id, facts, "local", NOW - age_s * S, cause, 1)
        narrator.translate(EventNote(kill, box))
    end = ContainerRunExit(ExitStatus(code, NOW, **status), is_asked)
    return narrator.translate(EventNote(EngineEvent("container", "end", box.id), box, end))


@pytest.mark.parametrize(
    ("code", "given", "words"),
    [
        (139, {}, "exited with status 139 (SIGSEGV), 2 h after its start"),
        (143, {"is_asked": True}, "was stopped on request"),
        (129, {"sent": (1, 1, ANN)}, "was stopped by 10.0.0.7"),
        (1, {"sent": (1, 1, ANN)}, "exited with status 1, 2 h after its start"),  # a bad reload
        (
            1,
            {"sent": (15, 5000, ANN), "is_asked": True},
            "exited with status 1, 2 h after its start",
        ),
        (137, {"sent": (9, 0, ANN), "oom_killed": True}, "was killed by 10.0.0.7"),
        (
            137,
            {"oom_killed": True, "oom_ns": NOW, "oom_at_limit": True},
            "was killed for exceeding its memory limit of 256 MB",
        ),
        (137, {"oom_killed": True}, "was killed because memory ran out (its limit is 256 MB)"),
        (
            137,
            {"oom_killed": True, "oom_ns": NOW - 600 * S},
            "exited with status 137 (SIGKILL), 2 h after its start",
        ),
        (
            1,
            {"oom_killed": True, "oom_ns": NOW},
            "exited with status 1 after running out of memory (its limit is 256 MB)",
        ),
    ],
)
def test_an_exit_is_classified_by_what_the_engine_observed(code, given, words):
    fact = tell(code, **given).fact
    assert fact.What + fact.Detail == words


def test_a_kill_by_the_health_check_neither_opens_nor_resolves_a_problem():
    entry = tell(137, sent=(9, 0, Cause(HEALTH_CHECK)))
    assert (entry.fact.Kind, entry.is_quiet) == ("stopped", True)


def test_the_crash_of_an_updates_new_container_is_left_to_the_update():
    new = replace(
        BOX, name="0123456789ab_box", replacement=ReplacementState(ROLE_STOP_FIRST, "old", "box")
    )
    fact = tell(1, box=new).fact
    assert (fact.Subject, fact.Kind) == ("box", "trial")


def test_only_labels_given_at_creation_apply():
    labels = {"org.sampan.alerts": "false", "com.docker.swarm.service.name": "db"}
    own = container(Labels=labels)
    inherited = replace(own, explicit_label_names=())
    assert (find_subject(own), tell(1, box=own).is_quiet) == ("db", True)
    assert (find_subject(inherited), tell(1, box=inherited).is_quiet) == ("box", False)


def test_a_label_value_is_quoted_in_a_command():
    assert make_command("why", "a -f/$(id)") == "sampan why 'a -f/$(id)'"


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (("hub:5000/a:1.4", "sha256:11"), ("hub:5000/a:1.5", "sha256:22"), "from 1.4 to 1.5"),
        (("a", "sha256:11", "7"), ("a", "sha256:22", "8"), "from 7 to 8"),
        (("a:latest", "sha256:11"), ("a:latest", "sha256:22"), "to a new image of a (22)"),
        (
            ("hub:5000/a:1", "sha256:11"),
            ("hub:5000/b:2", "sha256:22"),
            "from hub:5000/a:1 to hub:5000/b:2",
        ),
        (("a:1", "sha256:11"), ("a:1", "sha256:11"), "to new settings"),
    ],
)
def test_versions_get_the_shortest_names_that_differ(old, new, words):
    assert format_image_change(ImageVersion(*old), ImageVersion(*new)) == words


@pytest.mark.parametrize(
    ("down", "words"), [("true", "the service was left down"), ("", "the old version was kept")]
)
def test_the_message_of_a_failed_update_remains_accurate_after_a_successful_one(down, words):
    event = EngineEvent("container", "update_failed", BOX.id, {"reason": "it ended", "down": down})
    entry = EventTranslator(lambda *_: None, lambda *_: False).translate(EventNote(event, BOX))
    assert entry.fact.Detail == f": it ended; {words}"

"""Waiting for dependencies: what holds, what can't hold any more, and what is only a warning."""

import pytest

from sampan.compose.apply.conditions import (
    COMPLETED,
    HEALTHY,
    RUNNING_OR_HEALTHY,
    AwaitedContainer,
    ConditionWaiter,
    DependencyFailed,
    NoHealthcheck,
    NotCompleted,
    Unhealthy,
    is_condition_met,
)
from sampan.compose.apply.progress import StepPhase
from sampan.compose.model.attributes import DependsOn
from sampan.errors import Conflict

DB = AwaitedContainer("id", "p-db-1", "db")


def inspected(status, *, health="", code=0):
    state = {"Status": status, "ExitCode": code}
    state |= {"Health": {"Status": health}} if health else {}
    return {"State": state, "Config": {"Healthcheck": {"Test": ["CMD", "true"]}} if health else {}}


@pytest.mark.parametrize(
    ("containers", "condition", "holds"),
    [
        (inspected("running", health="healthy"), HEALTHY, True),
        (inspected("running", health="starting"), HEALTHY, False),
        (inspected("running"), RUNNING_OR_HEALTHY, True),
        (inspected("created"), RUNNING_OR_HEALTHY, False),
        (inspected("running", health="starting"), RUNNING_OR_HEALTHY, False),
        (inspected("exited"), COMPLETED, True),
        (inspected("running"), COMPLETED, False),
    ],
)
def test_verdicts(containers, condition, holds):
    assert is_condition_met(DB, containers, condition) is holds


@pytest.mark.parametrize(
    ("containers", "condition", "failure", "told"),
    [
        (inspected("running"), HEALTHY, NoHealthcheck, "p-db-1 has no healthcheck configured"),
        (inspected("running", health="unhealthy"), HEALTHY, Unhealthy, "p-db-1 is unhealthy"),
        (inspected("exited", code=3), HEALTHY, DependencyFailed, r"p-db-1 exited \(3\)"),
        (inspected("exited", code=4), COMPLETED, NotCompleted, "complete successfully: exit 4"),
    ],
)
def test_conditions_that_can_no_longer_be_met(containers, condition, failure, told):
    with pytest.raises(failure, match=told):
        is_condition_met(DB, containers, condition)


class Answers:
    """An engine that inspects with one answer after another, and the display of the waiting."""

    def __init__(self, *answers):
        self.answers = list(answers)
        self.events = []
        self.report = self.events.append

    def inspect_container(self, _container):
        return self.answers.pop(0)

    def fetch_diagnosis(self, _container):
        return ""

    def wait(self, containers=(DB,), **how):
        ConditionWaiter(self, self).wait_for_dependencies(
            "web", {"db": DependsOn(**how)}, {"db": containers}
        )
        return self.events


def test_waits_until_healthy_and_reports_it():
    api = Answers(inspected("running", health="starting"), inspected("running", health="healthy"))
    assert [event.text for event in api.wait(condition=HEALTHY)] == ["Waiting", "Healthy"]
    assert api.answers == []


@pytest.mark.parametrize(
    ("answers", "told"),
    [
        ([inspected("running", health="unhealthy")], "is unhealthy"),
        ([inspected("running"), inspected("exited", code=1)], r"exited \(1\)"),  # was just ending
    ],
)
def test_a_required_dependency_that_fails_is_a_failure(answers, told):
    with pytest.raises(DependencyFailed, match=f"failed to start: container p-db-1 {told}"):
        Answers(*answers).wait(condition=HEALTHY)


def test_a_failed_optional_dependency_only_warns():
    events = Answers(inspected("exited", code=1)).wait(condition=COMPLETED, required=False)
    assert events[-1].phase is StepPhase.WARNING


def test_a_started_dependency_is_not_polled():
    assert Answers().wait(condition="service_started") == []


def test_a_dependency_without_containers_is_missing():
    with pytest.raises(Conflict, match="web is missing dependency db"):
        Answers().wait([], condition=HEALTHY)


class Crashing(Answers):
    """Ends once more each time that it is asked for; its clock goes on by 15 s."""

    restarts = 4
    clock = 0.0

    def inspect_container(self, _container):
        self.restarts += 1
        self.clock += 15
        container = inspected("restarting", health=self.answers[0], code=7)
        container["Config"]["Tty"] = True
        return {**container, "RestartCount": self.restarts}

    def stream_logs(self, *_):
        return self

    def iter_chunks(self):
        return [b"no password\n", b"I give up\n"]


@pytest.mark.parametrize(
    ("health", "told", "words"),
    [
        ("starting", "p-db-1 keeps exiting: ", ["Waiting, has exited 3 times", "Error"]),
        ("unhealthy", r"p-db-1 is unhealthy: it exited \(7\) and is restarting", ["Error"]),
    ],
)
def test_a_crash_looping_dependency_fails_the_wait_with_its_last_log_lines(
    monkeypatch, health, told, words
):
    api = Crashing(health)
    monkeypatch.setattr("time.sleep", lambda _: None)
    monkeypatch.setattr("time.monotonic", lambda: api.clock)
    with pytest.raises(DependencyFailed, match=told) as failure:
        api.wait(condition=HEALTHY)
    assert failure.value.message.endswith("Its last lines:\n  no password\n  I give up")
    assert [event.text for event in api.events] == ["Waiting", *words]

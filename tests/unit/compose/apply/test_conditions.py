"""Waiting for dependencies: what holds, what can't hold any more, and what is only a warning."""

from typing import Any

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
from sampan.compose.apply.progress import StepEvent, StepPhase
from sampan.compose.model.attributes import DependsOn
from sampan.errors import Conflict

DB = AwaitedContainer("id", "p-db-1", "db")


def inspected(status, *, health="", code=0):
    state: dict[str, Any] = {"Status": status, "ExitCode": code}
    config: dict[str, Any] = {}
    if health:
        state["Health"] = {"Status": health}
        config["Healthcheck"] = {"Test": ["CMD", "true"]}
    return {"State": state, "Config": config}


@pytest.mark.parametrize(
    ("found", "condition", "holds"),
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
def test_verdicts(found, condition, holds):
    assert is_condition_met(DB, found, condition) is holds


@pytest.mark.parametrize(
    ("found", "condition", "failure", "told"),
    [
        (inspected("running"), HEALTHY, NoHealthcheck, "p-db-1 has no healthcheck configured"),
        (inspected("running", health="unhealthy"), HEALTHY, Unhealthy, "p-db-1 is unhealthy"),
        (inspected("exited", code=3), HEALTHY, DependencyFailed, r"p-db-1 exited \(3\)"),
        (inspected("exited", code=4), COMPLETED, NotCompleted, "complete successfully: exit 4"),
    ],
)
def test_what_can_not_hold_any_more(found, condition, failure, told):
    with pytest.raises(failure, match=told):
        is_condition_met(DB, found, condition)


class Answers:
    """Inspects with one answer after another."""

    def __init__(self, *answers):
        self.answers = list(answers)

    def inspect_container(self, _container):
        return self.answers.pop(0)


class Seen:
    def __init__(self):
        self.events: list[StepEvent] = []

    def report(self, event):
        self.events.append(event)


def waited(api, seen, **how):
    wanted = {"db": DependsOn(**how)}
    ConditionWaiter(api, seen).dependencies("web", wanted, {"db": [DB]})  # type: ignore[arg-type]


def test_waits_until_healthy_and_reports_it():
    seen = Seen()
    api = Answers(inspected("running", health="starting"), inspected("running", health="healthy"))
    waited(api, seen, condition=HEALTHY)
    assert [event.text for event in seen.events] == ["Waiting", "Healthy"]
    assert api.answers == []


def test_a_required_dependency_that_fails_is_a_failure():
    api = Answers(inspected("running", health="unhealthy"))
    told = "dependency failed to start: container p-db-1 is unhealthy"
    with pytest.raises(DependencyFailed, match=told):
        waited(api, Seen(), condition=HEALTHY)


def test_one_without_a_health_check_that_is_just_ending_says_how_it_ended():
    api = Answers(inspected("running"), inspected("exited", code=1))
    with pytest.raises(DependencyFailed, match=r"failed to start: container p-db-1 exited \(1\)"):
        waited(api, Seen(), condition=HEALTHY)


def test_one_that_is_not_required_only_warns():
    seen = Seen()
    waited(Answers(inspected("exited", code=1)), seen, condition=COMPLETED, required=False)
    assert seen.events[-1].phase is StepPhase.WARNING


def test_a_started_dependency_is_not_asked_about():
    waited(Answers(), Seen(), condition="service_started")


def test_a_dependency_without_containers_is_missing():
    with pytest.raises(Conflict, match="web is missing dependency db"):
        ConditionWaiter(Answers(), Seen()).dependencies(  # type: ignore[arg-type]
            "web", {"db": DependsOn(condition=HEALTHY)}, {}
        )


class Crashing(Answers):
    """Ends once more each time that it is asked for; its clock goes on by 15 s."""

    def __init__(self, health):
        self.health = health
        self.restarts = 4
        self.clock = 0.0

    def inspect_container(self, _container):
        self.restarts += 1
        self.clock += 15
        found = inspected("restarting", health=self.health, code=7)
        found["Config"]["Tty"] = True
        return {**found, "RestartCount": self.restarts}

    def logs(self, *_):
        return self

    def chunks(self):
        return [b"no password\n", b"I give up\n"]


@pytest.mark.parametrize(
    ("health", "told", "words"),
    [
        ("starting", "p-db-1 keeps exiting: ", ["Waiting, has exited 3 times", "Error"]),
        ("unhealthy", r"p-db-1 is unhealthy: it exited \(7\) and restarts", ["Error"]),
    ],
)
def test_a_container_that_keeps_exiting_ends_the_waiting_with_its_last_lines(
    monkeypatch, health, told, words
):
    seen, api = Seen(), Crashing(health)
    monkeypatch.setattr("time.sleep", lambda _: None)
    monkeypatch.setattr("time.monotonic", lambda: api.clock)
    with pytest.raises(DependencyFailed, match=told) as failure:
        waited(api, seen, condition=HEALTHY)
    assert failure.value.message.endswith("Its last lines:\n  no password\n  I give up")
    assert [event.text for event in seen.events] == ["Waiting", *words]

"""What people see while a service converges."""

import json
from copy import deepcopy

import pytest

from sampan.cli.commands.services import convergence
from unit.cli.commands.service import NODE, SERVICE, TASK


@pytest.fixture(autouse=True)
def _quickly(engine, registry, monkeypatch):
    """A clock of its own for the display: a look takes a second."""
    engine.on("GET", "/nodes", [NODE])
    now = [0.0]
    monkeypatch.setattr(convergence.time, "monotonic", lambda: now[0])
    monkeypatch.setattr(convergence.time, "sleep", lambda _: now.__setitem__(0, now[0] + 1))


def test_waiting_shows_the_service_progress(sampan, engine):
    engine.on("GET", f"/services/{SERVICE['ID']}", SERVICE)
    starting = TASK | {"Status": {"State": "starting"}}
    engine.on("GET", "/tasks", [starting])
    engine.on("GET", "/tasks", [TASK])
    lines = sampan("service", "create", "nginx").out.splitlines()
    assert lines[0] == SERVICE["ID"]
    assert lines[1] == "overall progress: 0 out of 1 tasks"
    assert lines[2] == "overall progress: 1 out of 1 tasks"
    assert lines[3] == "verify: Waiting 6 seconds to verify that tasks are stable..."
    assert lines[-1] == f"verify: Service {SERVICE['ID']} converged"
    asked = [request for request in engine.requests if request.path == "/tasks"]
    filters = {"_up-to-date": {"true": True}, "service": {SERVICE["ID"]: True}}
    assert json.loads(asked[0].query["filters"]) == filters


def test_waiting_ends_when_an_update_is_paused(sampan, engine):
    status = {"State": "paused", "Message": "update paused due to failure"}
    engine.on("GET", f"/services/{SERVICE['ID']}", SERVICE | {"UpdateStatus": status})
    said = sampan.refusal("service", "create", "nginx")
    assert "service update paused: update paused due to failure" in said


@pytest.mark.parametrize("mode", [{"Replicated": {"Replicas": 1}}, {"Global": {}}])
@pytest.mark.parametrize(("condition", "looks"), [("none", 0), ("on-failure", 0), ("any", 1)])
def test_a_complete_task_is_waited_for_only_if_it_restarts(sampan, engine, mode, condition, looks):
    service = deepcopy(SERVICE)
    service["Spec"]["Mode"] = mode
    service["Spec"]["TaskTemplate"]["RestartPolicy"] = {"Condition": condition}
    engine.on("GET", f"/services/{SERVICE['ID']}", service)
    done = {"Status": {"State": "complete"}, "DesiredState": "shutdown"}
    engine.on("GET", "/tasks", [TASK | done])
    if looks:
        engine.on("GET", "/tasks", [TASK])
    out = sampan("service", "create", "nginx").out
    assert (out.count("0 out of 1 tasks"), out.endswith(" converged\n")) == (looks, True)

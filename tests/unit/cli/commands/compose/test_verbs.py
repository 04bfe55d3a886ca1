"""Verbs on containers of a project that is known by its labels, against canned answers."""

import pytest

from sampan.compose.model import labels


def summary(service, needs=""):
    marks = {
        labels.PROJECT: "p",
        labels.SERVICE: service,
        labels.NUMBER: "1",
        labels.ONEOFF: "False",
        labels.DEPENDENCIES: needs,
    }
    return {"Id": service, "Names": [f"/p-{service}-1"], "State": "running", "Labels": marks}


def test_restart_continues_once_restarted_dependencies_are_healthy(engine, sampan):
    containers = [summary("db"), summary("web", "db:service_healthy:true")]
    engine.on("GET", "/containers/json", containers)
    for name in ("db", "web"):
        engine.on("POST", f"/containers/{name}/restart", status=204)
    state = {"Status": "running", "Health": {"Status": "starting"}}
    engine.on("GET", "/containers/db/json", {"State": state})
    engine.on("GET", "/containers/db/json", {"State": state | {"Health": {"Status": "healthy"}}})
    done = sampan("compose", "-p", "p", "restart", "db")
    assert done.status == 0, done.err
    assert [path for path in engine.paths() if path != "GET /containers/json"] == [
        "POST /containers/db/restart",
        "GET /containers/db/json",
        "GET /containers/db/json",
        "POST /containers/web/restart",
    ]


def test_names_are_joined_as_compose_1_did_on_demand(engine, sampan, write):
    write("compose.yaml", "name: p\nservices: {web: {build: .}}\n")
    engine.on("GET", "/containers/json", [])
    assert "p-web" in sampan("compose --dry-run up --no-build").out
    assert "p_web_1" in sampan("compose --compatibility --dry-run up").out
    assert "p_web_1" in sampan("compose --dry-run up", COMPOSE_COMPATIBILITY="1").out


def test_columns_are_three_blanks_apart(engine, sampan):
    engine.on("GET", "/containers/json", [summary("a") | {"Labels": {labels.PROJECT: "x" * 20}}])
    assert sampan("compose", "ls").out.splitlines()[1].startswith("x" * 20 + "   running(1)")


def test_a_requested_terminal_is_unavailable(sampan, write):
    write("compose.yaml", "services: {web: {image: busybox}}\n")
    for flag in ("--tty", "--no-TTY=false"):
        assert sampan.refusal(f"compose run {flag} web") == "the input device is not a TTY\n"
    assert sampan.refusal("compose run -t -T web") == "--tty and --no-TTY can't be used together\n"


def test_pull_progress_matches_docker_compose(engine, sampan, write):
    write("compose.yaml", "services: {web: {image: busybox}}\n")
    engine.on("POST", "/images/create", b'{"status":"Pulling from library/busybox","id":"latest"}')
    told = sampan("compose pull").err
    assert told == " web Pulling \n latest Pulling from library/busybox \n web Pulled \n"


@pytest.mark.parametrize("line", ["commit web", "cp a web:/", "exec web ls", "export web", "watch"])
def test_a_dry_run_is_refused_by_commands_that_have_no_plan(sampan, engine, line):
    status, _, error = sampan(f"compose --dry-run {line}")
    assert status == 1
    assert "does not support --dry-run" in error
    assert not engine.requests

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


def test_restart_goes_on_when_what_restarts_with_it_is_healthy_again(engine, sampan):
    found = [summary("db"), summary("web", "db:service_healthy:true")]
    engine.on("GET", "/containers/json", found)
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


def test_names_are_joined_as_compose_1_did_on_demand(engine, sampan, tmp_path):
    (tmp_path / "compose.yaml").write_text("name: p\nservices: {web: {build: .}}\n")
    engine.on("GET", "/containers/json", [])
    file = ("compose", "-f", str(tmp_path / "compose.yaml"))
    plain = sampan(*file, "--dry-run", "up", "--no-build")
    assert "p-web" in plain.out
    assert "p_web_1" in sampan(*file, "--compatibility", "--dry-run", "up").out
    old = sampan(*file, "--dry-run", "up", COMPOSE_COMPATIBILITY="1")
    assert "p_web_1" in old.out


def test_columns_are_three_blanks_apart(engine, sampan):
    engine.on("GET", "/containers/json", [summary("a") | {"Labels": {labels.PROJECT: "x" * 20}}])
    assert sampan("compose", "ls").out.splitlines()[1].startswith("x" * 20 + "   running(1)")


@pytest.mark.parametrize(
    ("flags", "reason"),
    [
        (("--tty",), "the input device is not a TTY"),
        (("--no-TTY=false",), "the input device is not a TTY"),
        (("-t", "-T"), "--tty and --no-TTY can't be used together"),
    ],
)
def test_a_terminal_that_is_asked_for_and_not_there(sampan, tmp_path, flags, reason):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: busybox}}\n")
    done = sampan("compose", "-f", str(tmp_path / "compose.yaml"), "run", *flags, "web")
    assert (done.status, done.err.strip()) == (1, reason)


def test_pulls_are_told_as_docker_compose_tells_them(engine, sampan, tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: busybox}}\n")
    engine.on("POST", "/images/create", b'{"status":"Pulling from library/busybox","id":"latest"}')
    done = sampan("compose", "-f", str(tmp_path / "compose.yaml"), "pull")
    assert done.err.splitlines() == [
        " web Pulling ",
        " latest Pulling from library/busybox ",
        " web Pulled ",
    ]

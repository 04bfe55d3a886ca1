"""Today's client does nothing on a released engine that lacks what a command needs."""

import pytest

from released.test_engines import Upgraded, write_project

pytestmark = pytest.mark.timeout(300)
SOCKET = ("-l", "org.sampan.socket=discover", "-v", "/var/run/docker.sock:/var/run/docker.sock")


def check_refusal(engine, *words):
    done = engine.sampan(*words, check=False)
    assert done.returncode
    assert "this engine is too old for" in done.stderr, words


def test_commands_that_an_older_engine_would_misread_are_refused(tmp_path):
    with Upgraded("42acd119").running() as engine:
        check_refusal(engine, "create", *SOCKET, "busybox")
        check_refusal(engine, "create", "-l", "org.sampan.domain.login=ann", "busybox")
        check_refusal(engine, "trash", "restore", "--replace", "data")
        check_refusal(engine, "events", "--who", "--until", "1s")
        check_refusal(engine, "updates", "rollback", "web")
        check_refusal(engine, "domains")
        check_refusal(engine, "socket", "ls")
        assert not engine.new("ps", "-aq")

        engine.new(*write_project(tmp_path, "one"), "up", "-d")
        compose = write_project(tmp_path, "two")
        engine.new(*compose, "up", "-d")
        second = engine.new("ps", "-aq")
        check_refusal(engine, *compose, "rollback", "--with-data")
        with (tmp_path / "compose.yaml").open("a") as file:
            file.write("    x-sampan: {update: {order: recreate, snapshot: true}}\n")
        check_refusal(engine, *compose, "up", "-d", "--force-recreate")
        assert engine.new("ps", "-aq") == second
        engine.new(*write_project(tmp_path, "two"), "rollback")
        assert engine.new("exec", "kept-web-1", "sh", "-c", "echo $WORD") == "one"

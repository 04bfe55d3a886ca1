"""Verbs on a terminal: keys reach the program, its status comes back, so do Ctrl-C and Ctrl-P."""

from contextlib import ExitStack

import pytest

from integration.harness import BUSYBOX, SAMPAN

from .terminals import Terminal

STUBBORN = """command: sh -c "trap '' TERM; echo up; while true; do sleep 0.1; done" """


@pytest.fixture
def terminal(project):
    project.define(one="command: sh, tty: true, stdin_open: true")
    place = (project.folder, {**project.environment, "TERM": "xterm"})
    with ExitStack() as stack:
        yield lambda *words: stack.enter_context(Terminal([SAMPAN, "compose", *words], *place))


def test_up_draws_in_place_and_exec_and_attach_have_a_terminal(project, terminal):
    up = terminal("up", "-d")
    up.until("[+] Running 2/2")
    up.until("Started")
    assert up.end() == 0

    shell = terminal("exec", "one", "sh")
    shell.until("# ")
    shell.type("tty; echo a''b; exit 7\n")
    assert ("/dev/pts/" in shell.until("ab"), shell.end()) == (True, 7)

    shell = terminal("attach", "one")
    shell.type("echo he''re\n")
    shell.until("here")
    shell.type("\x10\x11")  # Ctrl-P, Ctrl-Q
    assert (shell.end(), project.engine.read_state("proj-one-1")["Running"]) == (0, True)
    shell = terminal("attach", "one")
    shell.type("exit 9\n")
    assert shell.end() == 9


def test_run_has_a_terminal_and_removes_its_container(project, terminal):
    shell = terminal("run", "--rm", "one")
    shell.until("# ")
    shell.type("test -t 0 && echo term''inal; exit 5\n")
    shell.until("terminal")
    assert shell.end() == 5
    assert project.run("ps", "-aq", "--all").stdout == ""


def test_a_second_interrupt_kills_what_would_not_stop(project, terminal):
    project.define(one=f"{STUBBORN}, stop_grace_period: 60s")
    up = terminal("up")
    up.until("up\r\n")
    up.type("\x03")
    up.until("Gracefully Stopping")
    up.until("Stopping")
    up.type("\x03")
    up.until("Killed")
    assert up.end() == 130
    assert project.engine.read_state("proj-one-1")["ExitCode"] == 137


def test_an_interrupted_build_does_not_remain_shown_as_building(project, terminal):
    (project.folder / "Dockerfile").write_text(f"FROM {BUSYBOX}\nRUN echo sleep''ing; sleep 600\n")
    (project.folder / "build.yaml").write_text("services: {app: {build: .}}")
    up = terminal("-f", "build.yaml", "up", "-d")
    up.until("sleeping")
    up.type("\x03")
    up.until("Canceled")
    assert up.end() == 130

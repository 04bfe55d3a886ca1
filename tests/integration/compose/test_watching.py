"""`watch` and `up --watch`: every action, on files that change."""

import signal

import pytest

from integration.harness import eventually

BUILD = 'image: "", build: {context: ., dockerfile_inline: "FROM busybox\\nCOPY src /app\\n"}'
ACTING = "target: /app, exec: {command: cp /app/a /b}"


@pytest.fixture
def watch(project, lines):
    """Begin to watch src, which has the file `a`, by a rule with these keys."""

    def begin(rule, *words, keys="command: sh -c 'echo begun; sleep 300'"):
        project.write("one", "src/a")
        project.define(app=f"{keys}, develop: {{watch: [{{path: ./src, {rule}}}]}}")
        process = project.spawn(*words or ["watch"])
        return process, lines(process, "Watch enabled")

    return begin


def read(project, script):
    return project.engine.sampan("exec", "proj-app-1", "sh", "-c", f"{script} || true").stdout


def interrupt(process):
    process.send_signal(signal.SIGINT)
    rest, _ = process.communicate(timeout=30)
    return rest


@pytest.mark.parametrize("prune", [True, False])
def test_rebuild_replaces_the_image_and_the_container(project, watch, lines, prune):
    process, _ = watch("action: rebuild", "watch", f"--prune={str(prune).lower()}", keys=BUILD)
    before = project.ids()
    project.write("two", "src/a")
    lines(process, "successfully built")
    interrupt(process)
    assert project.ids() != before
    assert read(project, "cat /app/a") == "two"
    assert any(not image["RepoTags"] for image in project.list("images/json")) is not prune
    project.run("down", "--rmi", "local")
    project.engine.sampan("image", "prune", "-f")


def test_sync_copies_changed_files_and_removes_those_that_are_gone(project, watch, lines):
    process, _ = watch("action: sync, target: /app, initial_sync: true")
    project.write("two", "src/sub/b")
    lines(process, "Syncing")
    (project.folder / "src" / "a").unlink()
    eventually(lambda: read(project, "find /app -type f") == "/app/sub/b\n")


def test_a_new_directory_is_synced_through_a_same_named_symlink_before_the_restart(
    project, watch, lines
):
    process, _ = watch(f"action: sync+restart, {ACTING}")
    before = project.engine.read_state("proj-app-1")["StartedAt"]
    project.write("two", "staged/sub/b")
    project.run("exec", "-T", "app", "sh", "-c", "mkdir -p /app /real; ln -s /real /app/sub")
    (project.folder / "staged/sub").rename(project.folder / "src/sub")
    lines(process, "restarted")
    interrupt(process)
    assert project.engine.read_state("proj-app-1")["StartedAt"] > before
    assert read(project, "cat /real/b") == "two"


def test_sync_and_exec_runs_the_command_in_the_container(project, watch):
    watch(f"action: sync+exec, {ACTING}")
    project.write("two", "src/a")
    eventually(lambda: read(project, "cat /b") == "two")


def test_up_watches_while_it_streams_logs(project, watch, lines):
    process, seen = watch(f"action: sync+restart, {ACTING}", "up", "--watch")
    if not any("begun" in line for line in seen):
        lines(process, "begun")
    project.write("two", "src/a")
    lines(process, "begun")  # again, after the restart
    assert read(project, "cat /app/a") == "two"
    assert "Gracefully Stopping" in interrupt(process)
    assert process.returncode == 130

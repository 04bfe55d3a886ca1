"""Corners of the Dockerfile language, through both protocols where they differ."""

import json

import pytest


def test_a_script_runs_in_the_interpreter_that_it_names(built):
    dockerfile = "FROM busybox\nRUN <<'EOT'\n#!/bin/cat\n$HOME \\x\nEOT\nRUN <<EOT\ntrue $0\nEOT\n"
    done = built(dockerfile, "-t", "t-script")
    assert "$HOME \\x" in done.stdout
    again = built(dockerfile.replace("$HOME", "$PATH"), "-t", "t-script")
    assert "$PATH \\x" in again.stdout, "another script is another step"


def test_run_of_nothing_is_the_images_own_command(built):
    done = built('FROM busybox\nCMD ["echo", "by itself"]\nRUN []\n')
    assert "\nby itself\n" in done.stdout


def test_commands_can_be_taken_away(engine, built):
    built('FROM busybox\nMAINTAINER "A $B"\nCMD []\nENTRYPOINT []\n', "-t", "t-no-command")
    (found,) = json.loads(engine.docker("inspect", "t-no-command").stdout)
    assert found["Config"].get("Cmd") is None  # absent since API 1.52
    assert found["Config"].get("Entrypoint") is None
    assert found["Author"] == '"A $B"'


@pytest.mark.parametrize(
    "trigger", ["COPY --from=made /f /f", "RUN --mount=from=made,target=/m cp /m/f /f"]
)
def test_a_stage_that_only_a_trigger_names(built, shown, trigger):
    built(f"FROM busybox\nONBUILD {trigger}\n", "-t", "t-trigger")
    built(
        "FROM busybox AS a\nRUN echo there > /f\nFROM a AS made\nFROM t-trigger\nRUN true\n",
        *("-t", "t-triggered"),
    )
    assert shown("t-triggered", "cat", "/f") == "there\n"


def test_files_at_any_depth(buildkit, shown):
    files = {name: name.encode() for name in ("s/a.txt", "s/x/b.txt", "s/x/y/c.txt", "s/no")}
    dockerfile = "FROM busybox\nCOPY --parents ./s/**/*.txt /p/\nCOPY **/c.txt /c\n"
    buildkit(dockerfile, "-t", "t-depth", files=files)
    found = shown("t-depth", "sh", "-c", "find /p -type f | sort; cat /c").split()
    assert found == ["/p/s/a.txt", "/p/s/x/b.txt", "/p/s/x/y/c.txt", "s/x/y/c.txt"]


def test_the_tag_is_the_name_of_an_archive_for_the_engine(engine, buildkit):
    buildkit("FROM busybox\nENV n=1\n", "-t", "t-by-flag", "-o", "type=docker,name=t-by-output")
    names = engine.docker("images", "--format", "{{.Repository}}", "t-by-*").stdout.split()
    assert ("t-by-flag" in names, "t-by-output" in names) == (True, False)


@pytest.mark.parametrize("client", ["docker", "sampan"])
def test_an_event_tells_of_the_image(engine, context, client):
    since = engine.docker("info", "-f", "{{.SystemTime}}").stdout.strip()
    (context / "Dockerfile").write_text("FROM busybox\nENV A=b\nRUN echo told > /f\n")
    getattr(engine, client)("build", "--iidfile", context / "iid", context)
    image = (context / "iid").read_text()
    until = engine.docker("info", "-f", "{{.SystemTime}}").stdout.strip()
    window = ("--since", since, "--until", until, "--filter", "type=image")
    told = engine.docker("events", *window, "--format", "{{.Action}} {{.Actor.ID}}").stdout
    assert told == f"create {image}\n"


def test_the_host_name_of_steps(buildkit):
    dockerfile = "FROM busybox\nRUN echo I am $(hostname)\n"
    assert "I am buildkitsandbox" in buildkit(dockerfile, "--no-cache").stderr
    assert "I am mine" in buildkit(dockerfile, "--build-arg=BUILDKIT_SANDBOX_HOSTNAME=mine").stderr


def test_steps_in_a_containers_network(engine, built):
    engine.docker("run", "-d", "--name", "t-net", "--network", "none", "busybox", "sleep", "99")
    dockerfile = "FROM busybox\nRUN ls /sys/class/net; cat /etc/hosts\n"
    done = built(dockerfile, "--network", "container:t-net", "--no-cache")
    assert "\nlo\n" in done.stdout
    assert "eth0" not in done.stdout
    engine.docker("rm", "-f", "t-net")
    done = built(dockerfile, "--network", "container:t-net", "--no-cache", check=False)
    assert "No such container: t-net" in done.stderr

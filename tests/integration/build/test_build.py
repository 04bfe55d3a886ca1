"""Builds with the real clients: what comes out, what is said, what is left."""

import pytest

from integration.build.remains import left
from support.tarballs import member, packed


def test_steps_cache_and_tags(built, engine):
    dockerfile = 'FROM busybox\nCOPY f /dst/\nRUN cat /dst/f > /out\nCMD ["cat", "/out"]\n'
    first = built(dockerfile, "-t", "t-basic", "-t", "t-basic:two", files={"f": "ctx\n"}).stdout
    assert "Step 4/4 : CMD" in first
    assert "Using cache" not in first
    assert first.endswith("Successfully tagged t-basic:latest\nSuccessfully tagged t-basic:two\n")
    assert engine.docker("run", "--rm", "t-basic").stdout == "ctx\n"
    assert built(dockerfile, "-t", "t-basic").stdout.count("---> Using cache") == 3
    changed = built(dockerfile, "-q", files={"f": "other\n"}).stdout
    assert changed.startswith("sha256:")
    assert engine.docker("run", "--rm", changed.strip()).stdout == "other\n"


def test_every_instruction_affects_the_cache_key(built):
    changes = ["HEALTHCHECK CMD true", "HEALTHCHECK --interval=5s CMD true", "ONBUILD RUN true"]
    changes += ["LABEL a=b", "EXPOSE 80", "EXPOSE 81", "STOPSIGNAL 9", "USER root"]
    images = [built(f"FROM busybox\n{change}\n", "-q").stdout for change in changes]
    assert len(set(images)) == len(changes)
    together = "\n".join(["FROM busybox", *changes, "RUN echo x > /x"])
    assert built(together, "-q").stdout == built(together, "-q").stdout


def test_cache_from_narrows_the_cache(built):
    dockerfile = "FROM busybox\nENV FOO=bar\nRUN touch /baz\nRUN touch /bax\n"
    built(dockerfile, "-t", "t-from")
    assert built(dockerfile, "--cache-from", "t-from").stdout.count("Using cache") == 3
    assert "Using cache" not in built(dockerfile, "--cache-from", "nosuch").stdout


def test_arguments_environment_labels(built, engine):
    done = built(
        "ARG TAG=latest\nFROM busybox:$TAG\nARG who=nobody\nARG other\n"
        'ENV GREET="hello $who" TWO=${other:-dflt}\nWORKDIR /w/$who\nUSER 1000:1000\n'
        'RUN echo $who\nENTRYPOINT ["sh", "-c"]\nCMD ["pwd; id -u; echo $GREET $TWO"]\n',
        *("--build-arg", "who=me", "--build-arg", "nosuch=1", "--label", "extra=1"),
        *("-t", "t-args"),
    )
    assert "[Warning] One or more build-args [nosuch] were not consumed" in done.stdout
    assert engine.docker("run", "--rm", "t-args").stdout == "/w/me\n1000\nhello me dflt\n"
    history = engine.docker("history", "--no-trunc", "--format", "{{.CreatedBy}}", "t-args").stdout
    assert "|1 who=me /bin/sh -c echo $who\n" in history
    assert history.startswith("/bin/sh -c #(nop)  LABEL extra=1\n")


def test_a_new_working_directory_belongs_to_the_user(built):
    """So that it can write there; also a number or a name that the image doesn't know."""
    done = built(
        "FROM busybox\nUSER 1000:50\nWORKDIR /w/x\nRUN touch f\nUSER 7\nWORKDIR /seven\n"
        "USER nosuch\nWORKDIR /n\nUSER root\nRUN stat -c '%u:%g' /w /w/x /seven /n\n",
    )
    assert "\n1000:50\n1000:50\n7:7\n0:0\n" in done.stdout


def test_writes_of_a_step_to_a_declared_volume_are_retained(made):
    """Images of databases declare theirs, and images on top of them fill it."""
    assert made("FROM busybox\nVOLUME /v\nRUN echo data > /v/f\n", "cat /v/f") == "data\n"


def test_stages(made, engine):
    dockerfile = (
        "FROM busybox AS one\nRUN echo made > /artifact\nFROM busybox AS unused\nRUN false\n"
        "FROM busybox\nCOPY --from=one /artifact /got\nCOPY --from=busybox:latest /etc/passwd /pw\n"
    )
    assert made(dockerfile, "cat /got", "-t", "t-stages") == "made\n"
    history = engine.docker("history", "--no-trunc", "t-stages").stdout
    assert " COPY --from=one /artifact /got # file:" in history
    assert made(dockerfile, "ls /artifact /got; true", "--target", "ONE") == "/artifact\n"


def test_a_stage_inherits_the_build_args_of_its_base_stage(built, shown):
    """Also when two stages have one name: then the later one is meant."""
    done = built(
        "FROM busybox AS a\nARG V=no\nFROM busybox AS a\nARG V=cli\nARG W=$V-w\n"
        "FROM a AS b\nFROM b\nRUN echo $V $W > /v\nENV V=env\nRUN echo $V >> /v\n",
        *("--build-arg", "V=1.2", "-t", "t-inherited"),
    )
    assert "DuplicateStageName" in done.stdout
    assert shown("t-inherited", "cat /v") == "1.2 1.2-w\nenv\n"


def test_triggers_run_in_the_child_only(built, shown, inspected):
    built("FROM busybox\nONBUILD RUN echo triggered > /trig\n", "-t", "t-onbuild")
    assert "# Executing 1 build trigger\n" in built("FROM t-onbuild\n", "-t", "t-child").stdout
    assert shown("t-child", "cat /trig") == "triggered\n"
    assert inspected("t-child")["Config"].get("OnBuild") is None


def test_copy_add_owner_mode_and_ignored_files(made):
    files = dict.fromkeys(("f", "x.log", "sub/y.log"), "")
    files["a.tar.gz"] = packed(member("inner"), compression="gz")
    files[".dockerignore"] = "*.log\nDockerfile\n.dockerignore\na.tar.gz\n!a.tar.gz\n"
    assert (
        made(
            "FROM busybox\nADD a.tar.gz /unpacked/\nCOPY a.tar.gz /kept\n"
            "COPY --chown=7:8 --chmod=640 f /o\nCOPY . /ctx\n",
            "stat -c '%u:%g %a' /o; ls /unpacked; test -f /kept && find /ctx -type f | sort",
            files=files,
        )
        == "7:8 640\ninner\n/ctx/a.tar.gz\n/ctx/f\n/ctx/sub/y.log\n"
    )


def test_step_sees_hosts_shm_and_no_network(built):
    done = built(
        "FROM busybox\nRUN cat /etc/hosts; df -k /dev/shm; ls /sys/class/net\n",
        *("--add-host", "h.test:10.9.8.7", "--shm-size", "4m", "--network", "none"),
    )
    assert "10.9.8.7\th.test\n" in done.stdout
    assert " 4096 " in done.stdout
    assert "eth0" not in done.stdout


def test_mount_points_do_not_become_layers(built, engine, inspected):
    built("FROM busybox\nRUN true\nRUN echo x > /x\n", "-t", "t-layers", "--no-cache")
    assert engine.call("GET", "/images/t-layers/history")[0]["Size"] == 2
    assert len(inspected("t-layers")["RootFS"]["Layers"]) == 2, "busybox has the other one"


def test_deletions_and_replaced_directories(made):
    dockerfile = (
        "FROM busybox\nRUN echo a > /a; mkdir /d; echo b > /d/x\n"
        "RUN rm /a; rm -r /d; mkdir /d; echo c > /d/y\n"
    )
    assert made(dockerfile, "ls -d /a /d/*; true") == "/d/y\n"


@pytest.mark.parametrize(
    ("steps", "code", "text"),
    [
        ("RUN exit 9", 9, "The command '/bin/sh -c exit 9' returned a non-zero code: 9"),
        ("BOGUS x", 1, "dockerfile parse error on line 2: unknown instruction: BOGUS"),
        ("COPY missing /", 1, "stat missing: file does not exist"),
        ("COPY --link --chown=daemon Dockerfile /x", 1, "no such user: daemon"),
        ('RUN ["nosuch"]', 1, "executable file not found in $PATH"),
        ("USER nosuch\nRUN true", 1, "unable to find user nosuch"),
        ("FROM scratch", 1, "No image was generated. Is your Dockerfile empty?"),
        ("RUN --network=host true", 1, "network.host is not allowed"),
        ("RUN --security=insecure true", 1, "security.insecure is not allowed"),
        ("RUN --mount=type=secret,id=x,required true", 1, "secret x: not found"),
        ("RUN --mount=type=ssh,id=x,required true", 1, 'no SSH key "x" forwarded from the client'),
    ],
)
def test_a_failure_reports_the_reason_and_leaves_nothing(built, engine, steps, code, text):
    before = engine.call("GET", "/images/json?all=1")
    done = built(f"FROM busybox\n{steps}\n", "--no-cache", check=False)
    assert done.returncode == code
    assert text in done.stderr
    if "USER" not in steps:  # steps before the failure stay, as the cache
        assert engine.call("GET", "/images/json?all=1") == before
    assert left(engine, "^/bin/sh -c exit 9") == []


def test_a_script_runs_in_the_interpreter_that_it_names(built):
    dockerfile = "FROM busybox\nRUN <<'EOT'\n#!/bin/cat\n$HOME \\x\nEOT\nRUN <<EOT\ntrue $0\nEOT\n"
    done = built(dockerfile, "-t", "t-script")
    assert "$HOME \\x" in done.stdout
    again = built(dockerfile.replace("$HOME", "$PATH"), "-t", "t-script")
    assert "$PATH \\x" in again.stdout, "another script is another step"


def test_an_empty_run_executes_the_default_command_of_the_image(built):
    done = built('FROM busybox\nCMD ["echo", "by itself"]\nRUN []\n')
    assert "\nby itself\n" in done.stdout


def test_inherited_commands_can_be_cleared(built, inspected):
    built('FROM busybox\nMAINTAINER "A $B"\nCMD []\nENTRYPOINT []\n', "-t", "t-no-command")
    image = inspected("t-no-command")
    assert (image["Config"].get("Cmd"), image["Config"].get("Entrypoint")) == (None, None)
    assert image["Author"] == '"A $B"'


@pytest.mark.parametrize(
    "trigger", ["COPY --from=made /f /f", "RUN --mount=from=made,target=/m cp /m/f /f"]
)
def test_a_stage_that_only_a_trigger_names(built, made, trigger):
    built(f"FROM busybox\nONBUILD {trigger}\n", "-t", "t-trigger")
    dockerfile = "FROM busybox AS a\nRUN echo there > /f\nFROM a AS made\nFROM t-trigger\nRUN true"
    assert made(dockerfile, "cat /f") == "there\n"


def test_files_at_any_depth(buildkit, shown):
    files = {name: name for name in ("s/a.txt", "s/x/b.txt", "s/x/y/c.txt", "s/no")}
    dockerfile = "FROM busybox\nCOPY --parents ./s/**/*.txt /p/\nCOPY **/c.txt /c\n"
    buildkit(dockerfile, "-t", "t-depth", files=files)
    words = shown("t-depth", "find /p -type f | sort; cat /c").split()
    assert words == ["/p/s/a.txt", "/p/s/x/b.txt", "/p/s/x/y/c.txt", "s/x/y/c.txt"]


def test_the_tag_names_the_image_in_a_docker_archive(engine, buildkit):
    buildkit("FROM busybox\nENV n=1\n", "-t", "t-by-flag", "-o", "type=docker,name=t-by-output")
    names = engine.docker("images", "--format", "{{.Repository}}", "t-by-*").stdout.split()
    assert ("t-by-flag" in names, "t-by-output" in names) == (True, False)


@pytest.mark.parametrize("client", ["docker", "sampan"])
def test_a_build_emits_an_image_event(engine, context, client):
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
    engine.start_idle("t-net", "--network", "none")
    dockerfile = "FROM busybox\nRUN ls /sys/class/net; cat /etc/hosts\n"
    done = built(dockerfile, "--network", "container:t-net", "--no-cache")
    assert "\nlo\n" in done.stdout
    assert "eth0" not in done.stdout
    engine.docker("rm", "-f", "t-net")
    done = built(dockerfile, "--network", "container:t-net", "--no-cache", check=False)
    assert "No such container: t-net" in done.stderr

"""`docker build` with the real client: what comes out, what is said, what is left."""

import gzip

import pytest

from integration.build.remains import left
from tarballs import member, packed


def test_steps_cache_and_tags(built, engine):
    dockerfile = 'FROM busybox\nCOPY f /dst/\nRUN cat /dst/f > /out\nCMD ["cat", "/out"]\n'
    first = built(dockerfile, "-t", "t-basic", "-t", "t-basic:two", files={"f": b"ctx\n"})
    assert "Step 4/4 : CMD" in first.stdout
    assert "Using cache" not in first.stdout
    assert first.stdout.endswith(
        "Successfully tagged t-basic:latest\nSuccessfully tagged t-basic:two\n"
    )
    assert engine.docker("run", "--rm", "t-basic").stdout == "ctx\n"
    second = built(dockerfile, "-t", "t-basic", files={"f": b"ctx\n"})
    assert second.stdout.count("---> Using cache") == 3
    changed = built(dockerfile, "-q", files={"f": b"other\n"})
    assert changed.stdout.startswith("sha256:")
    assert engine.docker("run", "--rm", changed.stdout.strip()).stdout == "other\n"


def test_every_instruction_counts_for_the_cache(built):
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


def test_a_new_working_directory_belongs_to_the_user(built, engine):
    """So that it can write there; also a number or a name that the image doesn't know."""
    done = built(
        "FROM busybox\nUSER 1000:50\nWORKDIR /w/x\nRUN touch f\nUSER 7\nWORKDIR /seven\n"
        "USER nosuch\nWORKDIR /n\nUSER root\nRUN stat -c '%u:%g' /w /w/x /seven /n\n",
    )
    assert "\n1000:50\n1000:50\n7:7\n0:0\n" in done.stdout


def test_what_a_step_writes_to_a_declared_volume_stays(built, engine):
    """Images of databases declare theirs, and images on top of them fill it."""
    built("FROM busybox\nVOLUME /v\nRUN echo data > /v/f\n", "-t", "t-volume")
    assert engine.docker("run", "--rm", "t-volume", "cat", "/v/f").stdout == "data\n"


def test_stages(built, engine):
    dockerfile = (
        "FROM busybox AS one\nRUN echo made > /artifact\nFROM busybox AS unused\nRUN false\n"
        "FROM busybox\nCOPY --from=one /artifact /got\nCOPY --from=busybox:latest /etc/passwd /pw\n"
    )
    built(dockerfile, "-t", "t-stages")
    assert engine.docker("run", "--rm", "t-stages", "cat", "/got").stdout == "made\n"
    history = engine.docker("history", "--no-trunc", "t-stages").stdout
    assert " COPY --from=one /artifact /got # file:" in history
    built(dockerfile, "-t", "t-stages:one", "--target", "ONE")
    found = engine.docker("run", "--rm", "t-stages:one", "ls", "/got", check=False)
    assert found.returncode == 1


def test_a_stage_goes_on_with_the_arguments_of_the_one_below(built, engine):
    """Also when two stages have one name: then the later one is meant."""
    done = built(
        "FROM busybox AS a\nARG V=no\nFROM busybox AS a\nARG V=cli\nARG W=$V-w\n"
        "FROM a AS b\nFROM b\nRUN echo $V $W > /v\nENV V=env\nRUN echo $V >> /v\n",
        *("--build-arg", "V=1.2", "-t", "t-inherited"),
    )
    assert "DuplicateStageName" in done.stdout
    assert engine.docker("run", "--rm", "t-inherited", "cat", "/v").stdout == "1.2 1.2-w\nenv\n"


def test_triggers_run_in_the_child_only(built, engine):
    built("FROM busybox\nONBUILD RUN echo triggered > /trig\n", "-t", "t-onbuild")
    done = built("FROM t-onbuild\n", "-t", "t-child")
    assert "# Executing 1 build trigger\n" in done.stdout
    assert engine.docker("run", "--rm", "t-child", "cat", "/trig").stdout == "triggered\n"
    image = engine.docker("inspect", "-f", "{{json .Config.OnBuild}}", "t-child").stdout
    assert image == "null\n"


def test_copy_add_owner_mode_and_ignored_files(built):
    done = built(
        "FROM busybox\nADD a.tar.gz /unpacked/\nCOPY a.tar.gz /kept\n"
        "COPY --chown=7:8 --chmod=640 f /o\n"
        "COPY <<EOF /here\nhello\nEOF\nCOPY . /ctx\n"
        "RUN stat -c '%u:%g %a' /o; ls /unpacked; test -f /kept; cat /here; "
        "find /ctx -type f | sort\n",
        files={
            "a.tar.gz": gzip.compress(packed(member("inner"))),
            "f": b"",
            "x.log": b"",
            "sub/y.log": b"",
            ".dockerignore": b"*.log\nDockerfile\n.dockerignore\na.tar.gz\n!a.tar.gz\n",
        },
    )
    assert "7:8 640\ninner\nhello\n/ctx/a.tar.gz\n/ctx/f\n/ctx/sub/y.log\n" in done.stdout


def test_step_sees_hosts_shm_and_no_network(built):
    done = built(
        "FROM busybox\nRUN cat /etc/hosts; df -k /dev/shm; ls /sys/class/net\n",
        *("--add-host", "h.test:10.9.8.7", "--shm-size", "4m", "--network", "none"),
    )
    assert "10.9.8.7\th.test\n" in done.stdout
    assert " 4096 " in done.stdout
    assert "eth0" not in done.stdout


def test_mount_points_do_not_become_layers(built, engine):
    built("FROM busybox\nRUN true\nRUN echo x > /x\n", "-t", "t-layers", "--no-cache")
    sizes = engine.docker("history", "--format", "{{.Size}} {{.CreatedBy}}", "t-layers").stdout
    assert sizes.splitlines()[0].startswith("2B ")
    layers = engine.docker("inspect", "-f", "{{len .RootFS.Layers}}", "t-layers").stdout
    base = engine.docker("inspect", "-f", "{{len .RootFS.Layers}}", "busybox").stdout
    assert int(layers) == int(base) + 1


def test_deletions_and_replaced_directories(built):
    done = built(
        "FROM busybox\nRUN echo a > /a; mkdir /d; echo b > /d/x\n"
        "RUN rm /a; rm -r /d; mkdir /d; echo c > /d/y\nRUN ls -d /a /d/*; true\n"
    )
    assert "/d/y\n" in done.stdout
    assert "\n/d/x\n" not in done.stdout


FAILURES = [
    (
        "FROM busybox\nRUN exit 9\n",
        9,
        "The command '/bin/sh -c exit 9' returned a non-zero code: 9",
    ),
    ("FROM busybox\nBOGUS x\n", 1, "dockerfile parse error on line 2: unknown instruction: BOGUS"),
    ("FROM busybox\nCOPY missing /\n", 1, "stat missing: file does not exist"),
    ('FROM busybox\nRUN ["nosuch"]\n', 1, "executable file not found in $PATH"),
    ("FROM busybox\nUSER nosuch\nRUN true\n", 1, "unable to find user nosuch"),
    ("FROM scratch\n", 1, "No image was generated. Is your Dockerfile empty?"),
]


@pytest.mark.parametrize(("dockerfile", "code", "text"), FAILURES)
def test_failure_says_why_and_leaves_nothing(built, engine, dockerfile, code, text):
    before = engine.docker("images", "-aq").stdout
    done = built(dockerfile, "--no-cache", check=False)
    assert done.returncode == code
    assert text in done.stderr
    if "USER" not in dockerfile:  # steps before the failure stay, as the cache
        assert engine.docker("images", "-aq").stdout == before
    assert left(engine, "exit 9") == []

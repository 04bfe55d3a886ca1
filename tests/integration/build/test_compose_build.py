"""`docker compose build` with the real program, which builds over BuildKit's protocol only."""

import hashlib
import os
import re
import signal
import subprocess

import pytest

from integration.build.remains import check_gone, left
from integration.harness import ROOT
from support.programs import program

COMPOSE = ROOT / ".cache/tools/docker-compose"
PLAIN = "app: {build: .}"


@pytest.fixture
def start(engine, put, tmp_path):
    """start(dockerfile, *words, services=YAML, files={...}) starts it on a project."""

    def run(dockerfile, *words, services=PLAIN, files=None):
        project = f"name: t-compose\nservices:\n  {services}\n"
        return subprocess.Popen(
            [COMPOSE, "--progress=plain", *(words or ["build"])],
            cwd=put(dockerfile, {"compose.yaml": project, **(files or {})}),
            env={"PATH": os.environ["PATH"], "HOME": str(tmp_path), "DOCKER_HOST": engine.host},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    return run


@pytest.fixture
def compose(start):
    """As `start`, to the end; returns what it said."""

    def run(*given, statuses=(0,), **more):
        process = start(*given, **more)
        said = process.communicate()[0]
        assert process.returncode in statuses, said
        return said

    return run


def test_arguments_labels_and_the_context_arrive(compose, shown, inspected):
    services = """app:
    build:
      context: ./app
      dockerfile: My.Dockerfile
      target: one
      args: {A: two}
      labels: {l: 'yes'}
      extra_hosts: ["h.test:1.2.3.4", "gw:host-gateway"]
      tags: ["other:tag"]"""
    files = {"app/msg": "from build\n", "app/junk.log": "junk\n", "app/.dockerignore": "*.log\n"}
    files["app/My.Dockerfile"] = (
        "FROM busybox AS one\nARG A\nENV A=$A\nCOPY . /x/\nRUN cp /etc/hosts /hosts\n"
        "FROM one\nRUN false\n"
    )
    said = compose("", services=services, files=files)
    assert re.search(r"\[app one 1/3\] FROM busybox AS one", said)
    assert re.search(r"#\d+ \[app one 3/3\] RUN cp", said)
    assert re.search(r"naming to \S*other:tag done", said)
    output = shown("t-compose-app", "echo $(cat /x/msg) $A; ls /x; cat /hosts")
    assert output.startswith("from build two\nMy.Dockerfile\nmsg\n127.")
    assert "1.2.3.4\th.test" in output
    assert "\tgw\n" in output
    assert inspected("other:tag")["Config"]["Labels"]["l"] == "yes"


def test_warnings_name_their_rule_and_a_second_build_is_cached(compose):
    text = "FROM busybox AS Base\nRUN echo once > /once\nLABEL a=$nosuch\nCOPY Dockerfile /\n"
    said = compose(text)
    assert "StageNameCasing: Stage name 'Base' should be lowercase (line 1)" in said
    assert "UndefinedVar: Usage of undefined variable '$nosuch' (line 3)" in said
    assert compose(text).count(" CACHED") == 2
    assert " CACHED" not in compose(text, "build", "--no-cache")


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_cancelled_build_leaves_nothing(start, engine, number):
    process = start(f"FROM busybox\nRUN echo {number} >&2 && sleep 61.{number}\n")
    for line in process.stdout:
        if re.search(rf"^#\d+ [\d.]+ {int(number)}$", line):
            break
    process.send_signal(number)
    process.communicate(timeout=20)
    assert process.returncode != 0
    check_gone(engine, f"sleep 61.{number}")


@pytest.mark.parametrize(
    ("dockerfile", "message"),
    [
        (
            "FROM busybox\nRUN echo out; exit 3\n",
            'process "/bin/sh -c echo out; exit 3" did not complete successfully: exit code: 3',
        ),
        (
            "FROM busybox\nFOO bar\n",
            "dockerfile parse error on line 2: unknown instruction: FOO",
        ),
        ("FROM busybox\nCOPY nope /\n", "stat nope: file does not exist"),
        ("FROM busybox AS a\nRUN x ${d:?needed}\nENV c=${d:?needed}\n", "d: needed"),
        ("", "the Dockerfile (Dockerfile) cannot be empty"),
        ("FROM 127.0.0.1:1/nope\n", "connection refused"),
        ("FROM busybox\nRUN --mount=type=secret,id=nope,required true\n", "nope: not found"),
        ("FROM busybox\nRUN --network=host true\n", "network.host"),
    ],
)
def test_failures_use_buildkit_error_messages(compose, engine, dockerfile, message):
    # Two of the client's calls get the error, so the words before it vary.
    assert message in compose(dockerfile, statuses={1, 17})
    assert not left(engine, "^/bin/sh -c echo out; exit 3")


def test_a_missing_dockerfile(compose):
    said = compose("", services="app: {build: sub}", files={"sub/f": ""}, statuses={1, 17})
    assert "failed to read dockerfile: open Dockerfile: no such file or directory" in said


def test_only_named_paths_are_sent(compose, shown):
    files = {"wanted/f": "x\n", "unwanted": "y" * 3_000_000}
    said = compose("FROM busybox\nCOPY wanted /w\n", files=files)
    assert re.search(r"transferring context: \d+B", said), said
    assert shown("t-compose-app", "cat /w/f") == "x\n"


def test_all_kinds_of_files_survive(compose, put, shown):
    big = os.urandom(3_000_000)
    files = put("", {"in/big": big, "in/empty": "", "in/exec": "#!", "in/ünï code": "u\n"}) / "in"
    (files / "exec").chmod(0o4755)
    (files / "link").symlink_to("exec")
    (files / "hard").hardlink_to(files / "big")
    os.utime(files / "empty", (1_000_000_000, 1_000_000_000))
    compose("FROM busybox\nCOPY in /in\n")
    script = "cd /in; stat -c '%n %a %F %Y' empty exec; readlink link; cmp big hard && cat *code"
    assert shown("t-compose-app", f"{script}; sha256sum big; echo *code").splitlines() == [
        "empty 644 regular empty file 1000000000",
        f"exec 4755 regular file {int((files / 'exec').stat().st_mtime)}",
        *("exec", "u", f"{hashlib.sha256(big).hexdigest()}  big", "ünï code"),
    ]


def test_other_contexts_and_other_builds_as_inputs(compose, shown):
    contexts = "{base: 'service:base', extra: ./extra, busy: 'docker-image://busybox'}"
    base = "FROM busybox\nENV FROM_BASE=1\nRUN echo base > /based\n"
    compose(
        "FROM base\nCOPY --from=extra file /f\nCOPY --from=busy /bin/busybox /b\n"
        "COPY --from=base /based /g\n",
        services=f"base: {{build: base}}\n  app:\n    build: {{additional_contexts: {contexts}}}",
        files={"base/Dockerfile": base, "extra/file": "extra\n"},
    )
    assert shown("t-compose-app", "cat /f /g; echo $FROM_BASE") == "extra\nbase\n1\n"


def test_up_builds(compose):
    services = (
        r'app: {build: {dockerfile_inline: "FROM busybox\nRUN expr 6 + 36 > /f\nCMD cat /f"}}'
    )
    assert "| 42" in compose("", "up", "--build", "--abort-on-container-exit", services=services)
    compose("", "down", "--rmi", "local", services=services)


def test_many_services_at_once(compose, shown):
    services = "\n  ".join(f"s{digit}: {{build: {{args: [N={digit}]}}}}" for digit in "01234")
    compose("FROM busybox\nARG N\nCOPY Dockerfile /\nRUN echo -n $N > /n\n", services=services)
    assert [shown(f"t-compose-s{digit}", "cat /n") for digit in "01234"] == list("01234")


@pytest.mark.parametrize("path", ["/session", "/grpc"])
def test_the_connections_need_an_upgrade(engine, path):
    assert b"no upgrade proto in request" in engine.request("POST", path)[1]


def test_mounts_of_steps(compose, shown):
    """Only what instructions name is fetched: a mount's source is such a name."""
    compose(
        "FROM busybox AS one\nRUN echo made > /m\n"
        "FROM busybox\n"
        "RUN --mount=source=d/f,target=/f cat /f > /out\n"
        "RUN --mount=from=one,source=/m,target=/m --mount=type=cache,target=/c,id=compose "
        "cat /m >> /out; echo x >> /c/x\n"
        "RUN --mount=target=/all cat /all/unnamed >> /out\nCOPY --parents --link d/./f /l/\n",
        files={"d/f": "ctx\n", "unnamed": "x\n"},
    )
    assert shown("t-compose-app", "cat /out /l/f") == "ctx\nmade\nx\nctx\n"


def test_secrets_from_files_and_environment_variables(compose, engine, shown):
    compose(
        "FROM busybox\n"
        "RUN --mount=type=secret,id=token,required=true rev /run/secrets/token > /out\n"
        "RUN --mount=type=secret,id=named,env=NAMED echo $NAMED >> /out\n",
        services="app: {build: {secrets: [token, {source: other, target: named}]}}\n"
        "secrets: {token: {file: ./token.txt}, other: {environment: DOCKER_HOST}}",
        files={"token.txt": "s3cret\n"},
    )
    assert shown("t-compose-app", "cat /out") == f"terc3s\n{engine.host}\n"
    assert "s3cret" not in engine.docker("history", "--no-trunc", "t-compose-app").stdout


def test_an_ssh_agent_of_the_user(compose, context, shown):
    key = context / "key"
    tool = program("ssh-add")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    fingerprint = subprocess.check_output(["ssh-keygen", "-l", "-f", key], text=True).split()[1]
    libraries = re.findall(r"\s(/\S+)", subprocess.check_output(["ldd", tool], text=True))
    (context / "tools").mkdir()
    subprocess.run(["cp", "--parents", tool, *libraries, context / "tools"], check=True)
    compose(
        "FROM busybox\nCOPY tools /\n"
        "RUN --mount=type=ssh,id=mine,required=true ssh-add -l > /listed\n"
        'RUN test -z "$SSH_AUTH_SOCK"\n',
        services="app: {build: {ssh: ['mine=./key']}}",
    )
    assert fingerprint in shown("t-compose-app", "cat /listed")

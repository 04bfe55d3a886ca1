"""`docker compose build` with the real program, which builds over BuildKit's protocol only."""

import os
import re
import shutil
import signal
import subprocess

import pytest

from integration.build.conftest import PROGRAMS
from integration.build.remains import left
from integration.killing import wait_until
from programs import program


class Project:
    """One compose project in a directory of its own."""

    def __init__(self, engine, path):
        self.engine = engine
        self.path = path

    def write(self, **files):
        for name, content in files.items():
            path = self.path / name.replace("__", "/").replace("_", ".")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(content)

    def start(self, *args):
        return subprocess.Popen(
            [PROGRAMS["docker-compose"], "--progress=plain", *args],
            cwd=self.path,
            env={
                "PATH": os.environ["PATH"],
                "HOME": str(self.path),
                "DOCKER_HOST": self.engine.host,
                "DOCKER_CONFIG": str(self.path / ".docker"),
                "COMPOSE_PROJECT_NAME": self.name,
            },
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )

    @property
    def name(self):
        return f"p{self.path.name[-20:].lower()}".replace("_", "-").replace("]", "")

    def run(self, *args, check=True):
        """(exit status, what it said)"""
        process = self.start(*args)
        said = process.communicate(timeout=60)[0]
        assert not check or process.returncode == 0, said
        return process.returncode, said

    def dockerfile(self, text):
        self.write(Dockerfile=text, compose_yaml="services:\n  app:\n    build: .\n")

    def build(self, text, *, check=True):
        self.dockerfile(text)
        return self.run("build", check=check)

    def show(self, *command, service="app"):
        return self.engine.docker("run", "--rm", f"{self.name}-{service}", *command).stdout


@pytest.fixture
def project(engine, tmp_path):
    return Project(engine, tmp_path)


def test_arguments_labels_and_the_context_arrive(project, engine):
    project.write(
        compose_yaml="""
services:
  app:
    build:
      context: ./app
      dockerfile: My.Dockerfile
      target: one
      args: {A: two}
      labels: {l: 'yes'}
      extra_hosts: ["h.test:1.2.3.4"]
      tags: ["other:tag"]
""",
        app__msg="from build\n",
        app__junk_log="junk\n",
        app___dockerignore="*.log\n",
    )
    project.path.joinpath("app/My.Dockerfile").write_text(
        "FROM busybox AS one\nARG A\nENV A=$A\nCOPY . /x/\nRUN cp /etc/hosts /hosts\n"
        "CMD echo $(cat /x/msg) $A\nFROM one\nRUN false\n"
    )
    said = project.run("build")[1]
    assert re.search(r"\[app one 1/3\] FROM busybox AS one", said)
    assert re.search(r"#\d+ \[app one 3/3\] RUN cp", said)
    assert re.search(r"naming to \S*other:tag done", said)
    assert project.show() == "from build two\n"
    assert project.show("ls", "/x") == "My.Dockerfile\nmsg\n"
    assert "1.2.3.4\th.test" in project.show("cat", "/hosts")
    labels = engine.docker("inspect", "-f", "{{.Config.Labels.l}}", "other:tag").stdout
    assert labels == "yes\n"


def test_a_second_build_is_cached(project):
    text = "FROM busybox\nRUN echo once > /once\nCOPY Dockerfile /\n"
    project.build(text)
    assert project.build(text)[1].count(" CACHED") == 2
    assert " CACHED" not in project.run("build", "--no-cache")[1]


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_a_cancelled_build_leaves_nothing(project, engine, number):
    project.dockerfile(f"FROM busybox\nRUN echo {number} >&2 && sleep 61.{number}\n")
    process = project.start("build")
    for line in process.stdout:
        if re.search(rf"^#\d+ [\d.]+ {int(number)}$", line):
            break
    process.send_signal(number)
    process.communicate(timeout=20)
    assert process.returncode != 0
    wait_until(lambda: not left(engine, f"sleep 61.{number}"), "something is left")


@pytest.mark.parametrize(
    ("dockerfile", "message"),
    [
        (
            "FROM busybox\nRUN echo out; exit 3\n",
            'process "/bin/sh -c echo out; exit 3" did not complete successfully: exit code: 3',
        ),
        (
            "FROM busybox\nFOO bar\n",
            "failed to solve: dockerfile parse error on line 2: unknown instruction: FOO",
        ),
        ("FROM busybox\nCOPY nope /\n", "stat nope: file does not exist"),
        ("FROM busybox AS a\nRUN x ${d:?needed}\nENV c=${d:?needed}\n", "d: needed"),
        ("", "failed to solve: the Dockerfile (Dockerfile) cannot be empty"),
        ("FROM 127.0.0.1:1/nope\n", "connection refused"),
    ],
)
def test_failures_are_told_in_buildkits_words(project, engine, dockerfile, message):
    status, said = project.build(dockerfile, check=False)
    assert status in {1, 17}
    assert message in said
    assert not left(engine, "exit 3")


def test_a_missing_dockerfile(project):
    project.write(compose_yaml="services:\n  app:\n    build: .\n")
    status, said = project.run("build", check=False)
    assert status in {1, 17}
    assert "failed to read dockerfile: open Dockerfile: no such file or directory" in said


def test_only_named_paths_are_sent(project):
    project.write(wanted__f="x\n", unwanted="y" * 3_000_000)
    said = project.build("FROM busybox\nCOPY wanted /w\n")[1]
    assert re.search(r"transferring context: \d+B", said), said
    assert project.show("cat", "/w/f") == "x\n"


def test_all_kinds_of_files_survive(project):
    files = project.path / "in"
    files.mkdir()
    (files / "big").write_bytes(os.urandom(3_000_000))
    (files / "empty").touch()
    (files / "exec").write_text("#!/bin/sh\n")
    (files / "exec").chmod(0o4755)
    (files / "link").symlink_to("exec")
    (files / "hard").hardlink_to(files / "big")
    (files / "ünï code").write_text("u\n")
    os.utime(files / "empty", (1_000_000_000, 1_000_000_000))
    project.build("FROM busybox\nCOPY in /in\n")
    listed = project.show("sh", "-c", "cd /in; stat -c '%n %a %F %Y' empty exec; readlink link")
    assert listed == (
        "empty 644 regular empty file 1000000000\n"
        f"exec 4755 regular file {int((files / 'exec').stat().st_mtime)}\nexec\n"
    )
    assert project.show("sh", "-c", "cmp /in/big /in/hard && cat '/in/ünï code'") == "u\n"
    digest = subprocess.run(
        ["sha256sum", files / "big"], capture_output=True, text=True, check=True
    ).stdout.split()[0]
    assert project.show("sha256sum", "/in/big").split()[0] == digest


def test_other_contexts_and_other_builds_as_inputs(project):
    project.write(
        compose_yaml="""
services:
  base: {build: ./base}
  app:
    build:
      context: .
      additional_contexts:
        base: service:base
        extra: ./extra
        busy: docker-image://busybox
""",
        base__Dockerfile="FROM busybox\nENV FROM_BASE=1\nRUN echo base > /based\n",
        extra__file="extra\n",
        Dockerfile="FROM base\nCOPY --from=extra file /f\nCOPY --from=busy /bin/busybox /b\n"
        "COPY --from=base /based /g\nCMD cat /f /g; echo $FROM_BASE\n",
    )
    project.run("build")
    assert project.show() == "extra\nbase\n1\n"


def test_up_builds(project):
    project.write(
        compose_yaml="""
services:
  app:
    build:
      dockerfile_inline: |
        FROM busybox
        RUN echo built > /f
        CMD ["cat", "/f"]
"""
    )
    status, said = project.run("up", "--build", "--abort-on-container-exit")
    assert status == 0
    assert "built" in said
    project.run("down", "--rmi", "local")


def test_many_services_at_once(project):
    services = "".join(
        f"  s{number}: {{build: {{context: ., args: {{N: '{number}'}}}}}}\n" for number in range(5)
    )
    project.write(
        compose_yaml=f"services:\n{services}",
        Dockerfile="FROM busybox\nARG N\nCOPY Dockerfile /\nRUN echo $N > /n\nCMD cat /n\n",
    )
    project.run("build")
    assert [project.show(service=f"s{number}") for number in range(5)] == [
        f"{number}\n" for number in range(5)
    ]


def test_the_connections_need_an_upgrade(engine):
    for path in ("/session", "/grpc"):
        reply = subprocess.run(
            ["curl", "-s", "--unix-socket", engine.socket, "-X", "POST", f"http://x{path}"],
            capture_output=True,
            text=True,
            check=True,
        )
        assert "no upgrade proto in request" in reply.stdout


def test_mounts_of_steps(project):
    """Only what instructions name is fetched: a mount's source is such a name."""
    project.write(d__f="ctx\n", unnamed="x\n")
    project.build(
        "FROM busybox AS one\nRUN echo made > /m\n"
        "FROM busybox\n"
        "RUN --mount=source=d/f,target=/f cat /f > /out\n"
        "RUN --mount=from=one,source=/m,target=/m --mount=type=cache,target=/c,id=compose "
        "cat /m >> /out; echo x >> /c/x\n"
        "RUN --mount=target=/all ls /all > /all-names\nCOPY --parents --link d/./f /l/\n"
    )
    assert project.show("cat", "/out", "/l/f") == "ctx\nmade\nctx\n"
    assert "unnamed" in project.show("cat", "/all-names")


def test_warnings_by_rule(project):
    _, said = project.build("FROM busybox AS Base\nMAINTAINER me\nLABEL a=$nosuch\n")
    assert "StageNameCasing: Stage name 'Base' should be lowercase (line 1)" in said
    assert "UndefinedVar: Usage of undefined variable '$nosuch' (line 3)" in said


def test_secrets_from_files_and_variables(project, engine):
    project.write(
        compose_yaml="""
services:
  app:
    build:
      context: .
      secrets:
        - token
        - source: other
          target: named
secrets:
  token: {file: ./token.txt}
  other: {environment: PATH}
""",
        token_txt="s3cret-value",
        Dockerfile="FROM busybox\n"
        "RUN --mount=type=secret,id=token,required=true md5sum /run/secrets/token > /sum\n"
        "RUN --mount=type=secret,id=named,env=NAMED test -n $NAMED && echo $NAMED | wc -l > /n\n"
        "RUN ls -A /run > /left; cat /run/secrets/token 2>> /left || true\n",
    )
    project.run("build", "--no-cache")
    assert project.show("cut", "-c1-32", "/sum").strip() == "dfe5e226b6e19e8fb9d764084d02923a"
    assert project.show("cat", "/n") == "1\n"
    history = engine.docker("history", "--no-trunc", f"{project.name}-app").stdout
    assert "s3cret" not in history


def test_a_required_secret_that_is_missing(project):
    status, said = project.build(
        "FROM busybox\nRUN --mount=type=secret,id=nope,required=true true\n", check=False
    )
    assert status != 0
    assert "nope" in said
    assert "not found" in said


def test_an_ssh_agent_of_the_user(project):
    key = project.path / "key"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    fingerprint = subprocess.check_output(["ssh-keygen", "-l", "-f", key], text=True).split()[1]
    copy_with_libraries("ssh-add", project.path / "tools")
    project.write(
        compose_yaml="services:\n  app:\n    build: {context: ., ssh: ['mine=./key']}\n",
        Dockerfile="FROM busybox\nCOPY tools /\n"
        "RUN --mount=type=ssh,id=mine,required=true ssh-add -l > /listed\n"
        'RUN test -z "$SSH_AUTH_SOCK"\n',
    )
    project.run("build")
    assert fingerprint in project.show("cat", "/listed")


def copy_with_libraries(name, root):
    """A dynamic program of this machine, with what it needs, below `root`."""
    path = program(name)
    listed = subprocess.run(["ldd", path], capture_output=True, text=True, check=True).stdout
    wanted = [word for word in listed.split() if word.startswith("/")]
    for source in (path, *wanted):
        target = root / source.removeprefix("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(source, target)


def test_no_host_network_without_the_entitlement(project):
    project.dockerfile("FROM busybox\nRUN --network=host true\n")
    status, said = project.run("build", check=False)
    assert status != 0
    assert "network.host" in said


def test_the_hosts_gateway_by_name(project):
    project.write(
        compose_yaml="services: {app: {build: {context: ., extra_hosts: ['gw:host-gateway']}}}\n",
        Dockerfile="FROM busybox\nRUN grep gw /etc/hosts > /h\n",
    )
    project.run("build")
    assert project.show("cat", "/h").split()[1] == "gw"

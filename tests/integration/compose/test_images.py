"""Images of services: to a registry and back, and builds that borrow from their client."""

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parents[1] / "registry"))
from registry_parts import Server

BUILDKIT = {"DOCKER_BUILDKIT": "1"}


@pytest.fixture
def registry(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("registry"))
    yield server.host
    server.close()


@pytest.fixture(autouse=True)
def clean(project):
    yield
    if (project.folder / "compose.yaml").exists():
        project.run("down", "-t", "0", "--rmi", "all")


def test_push_and_pull_and_up_pulls_what_is_missing(project, engine, registry):
    image = f"{registry}/team/app:1"
    build = 'build: {dockerfile_inline: "FROM busybox\\nRUN echo pulled > /word"}'
    project.define(app=f"image: '{image}', {build}")
    assert 'no builder "other" found' in project.run("build", "--builder", "other", status=1).stderr
    project.run("build", "--builder", "default")
    assert "app Pushed" in project.run("push").stderr
    engine.sampan("rmi", "-f", image)
    assert "app Pulled" in project.run("pull").stderr
    engine.sampan("rmi", image)
    project.define(app=f"image: '{registry}/team/none:1'")
    assert "manifest unknown" in project.run("up", "-d", status=1).stderr
    project.define(app=f"image: '{image}', command: cat /word")
    done = project.run("up")
    assert ("app Pulled" in done.stderr, "app-1  | pulled" in done.stdout) == (True, True)


def test_builds_take_secrets_contexts_and_caches(project, engine):
    project.write("s3cret", "token.txt")
    project.write("from elsewhere", "more/file")
    project.write(
        "FROM base\n"
        "RUN --mount=type=secret,id=token,required=true md5sum < /run/secrets/token > /sum\n"
        "RUN --mount=type=secret,id=named echo $(cat /run/secrets/named) > /named\n"
        "COPY --from=more file /file\n",
        "Dockerfile",
    )
    project.write(
        """
services:
  base: {build: {dockerfile_inline: "FROM busybox\\nRUN echo base > /base\\n"}, command: "true"}
  app:
    command: cat /base /file /named
    build:
      context: .
      secrets: [token, {source: word, target: named}]
      additional_contexts: {base: "service:base", more: ./more}
      cache_from: ["proj-app:latest"]
      cache_to: ["type=inline"]
secrets:
  token: {file: ./token.txt}
  word: {environment: WORD}
"""
    )
    more = {**BUILDKIT, "WORD": "hush"}
    project.run("build", **more)
    said = project.run("run", "--rm", "--no-deps", "-T", "app", **more).stdout
    assert said == "base\nfrom elsewherehush\n"
    again = project.run("build", **more)
    assert "CACHED" in again.stderr + again.stdout
    history = engine.sampan("history", "--no-trunc", "proj-app").stdout
    assert "s3cret" not in history
    (project.folder / "token.txt").unlink()
    assert "token" in project.run("build", "--no-cache", "app", status=1, **more).stderr


def test_builds_can_use_the_ssh_agent_of_the_user(project):
    words = subprocess.run(
        ["ssh-agent", "-s"], capture_output=True, text=True, check=True
    ).stdout.split(";")
    variables = dict(word.strip().split("=", 1) for word in words if "=" in word)
    project.write(
        "services: {app: {command: cat /socket, build: {context: ., ssh: [default], "
        'dockerfile_inline: "FROM busybox\\n'
        'RUN --mount=type=ssh test -S $$SSH_AUTH_SOCK && echo there > /socket\\n"}}}'
    )
    try:
        project.run("build", **BUILDKIT, **variables)
    finally:
        subprocess.run(["kill", variables["SSH_AGENT_PID"]], check=True)
    assert project.run("run", "--rm", "-T", "app").stdout == "there\n"


def test_the_bake_file_matches_docker_compose(project):
    project.write("x", "s.txt")
    project.write(
        """
services:
  a:
    image: im:1
    build:
      context: .
      args: {X: y, FROM_ENV: }
      secrets: [s]
      additional_contexts: {foo: ./sub}
      cache_from: [x/y]
      labels: {l: m}
      target: t
      ssh: [default]
      tags: [o/p:1]
      no_cache: true
      pull: true
      platforms: [linux/amd64]
  b: {build: {dockerfile_inline: FROM busybox}}
  c: {image: busybox}
secrets: {s: {file: ./s.txt}}
"""
    )
    ours = project.run("build", "--print", "--build-arg", "Z=1").stdout
    real = project.real("build", "--print", "--build-arg", "Z=1").stdout
    # the order of its group's targets is another one each time
    assert json.loads(ours)["group"]["default"]["targets"] == ["a", "b"]
    assert ours == re.sub(r'"b",(\s+)"a"\n', r'"a",\1"b"\n', real)
    (project.folder / "compose.yaml").unlink()


def test_an_unchanged_build_keeps_the_image_of_another_compose_version(project, engine):
    project.write("FROM busybox\nENV ROLE=web\n", "Dockerfile")
    project.define(web="image: rebuilt, build: .")
    labels = {"project": "proj", "service": "web", "version": "5.5.1"}
    flags = [f"--label=com.docker.compose.{key}={value}" for key, value in labels.items()]
    image = engine.sampan("build", "-q", "-t", "rebuilt", *flags, project.folder).stdout.strip()
    project.run("build")
    assert engine.call("GET", "/images/rebuilt/json")["Id"] == image
    engine.call("DELETE", "/images/rebuilt")
